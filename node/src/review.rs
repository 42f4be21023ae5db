//! Settings for `quorate migrate check`: reads the command line of an etcd member on another
//! machine, and selects what this member shows of its own.
//!
//! The parser and the validation are those of a start. The command line is data from the network and
//! can contain passwords, so flags that name files, addresses or secrets are only parsed: no file
//! is opened for them, and their values are not returned.

use migration::Flags;

use crate::config;
use crate::flags::{self, Error, FLAGS, Flag, Given, Kind};

/// What Quorate would do with these arguments.
pub(crate) fn command_line(arguments: &[String]) -> Flags {
    let mut review = Flags { is_empty: arguments.is_empty(), ..Flags::default() };
    let accepted = accepted(arguments, &mut review.errors);
    let parse = |is_wanted: fn(&Flag) -> bool| {
        let wanted = accepted.iter().filter(|(flag, _)| is_wanted(flag));
        let wanted = wanted.map(|(flag, value)| format!("--{}={value}", flag.name));
        // The defaults of these would cause warnings.
        let own = ["--name=member", "--data-dir=data"].map(str::to_owned);
        let words: Vec<String> = wanted.chain(own).collect();
        Given::from_arguments(&words).unwrap_or_default()
    };

    let portable = parse(is_portable);
    if let Err(error) = portable.build_with_former_names(&mut review.warnings, config::build) {
        review.errors.push(format!("{error:#}"));
    }
    let mut all = parse(|_| true);
    // A conflict of names is among the errors already.
    let _ = all.replace_former_names(&mut Vec::new());
    review.is_from_file = !all.text("config-file").is_empty();
    review.forces_new_cluster = all.bool("force-new-cluster");
    for name in member_flags::names(|flag| flag.is_shared() && all.is_set(flag.name)) {
        let value = match (name, all.text(name)) {
            ("auth-token", text) => text.split(',').next().unwrap_or_default(),
            (_, text) => text,
        };
        review.settings.insert(name, value.to_owned());
    }
    review
}

/// The names of the given settings. Every client can read them, so they have a value only if that is
/// a switch, a number or a time, and thus no secret, name or path.
pub(crate) fn shown_settings(given: &Given) -> rpc::ShownSettings {
    const PLAIN_TEXTS: [&str; 3] =
        ["auto-compaction-mode", "auto-compaction-retention", "feature-gates"];
    let shown = FLAGS.iter().filter(|flag| given.is_set(flag.name)).map(|flag| {
        let is_plain = PLAIN_TEXTS.contains(&flag.name)
            || matches!(
                flag.value_kind(),
                Kind::Bool | Kind::Int | Kind::Unsigned | Kind::Duration
            );
        (flag.name, is_plain.then(|| given.text(flag.name).to_owned()))
    });
    rpc::ShownSettings {
        given: shown.collect(),
        keys_ignored_by_etcd: given.keys_ignored_by_etcd.clone(),
    }
}

/// Parses one flag after the other, so that an error does not hide the later ones.
fn accepted(arguments: &[String], errors: &mut Vec<String>) -> Vec<(&'static Flag, String)> {
    let mut accepted = Vec::new();
    let mut rest = arguments;
    while let Some(word) = rest.first() {
        let name = word.trim_start_matches('-').split('=').next();
        let flag = name.and_then(flags::find);
        let is_alone = !matches!(Given::from_arguments(&rest[..1]), Err(Error::NoValue(_)));
        let (words, after) = rest.split_at(if is_alone { 1 } else { rest.len().min(2) });
        rest = after;
        match (Given::from_arguments(words), flag) {
            (Ok(given), Some(flag)) => accepted.push((flag, given.text(flag.name).to_owned())),
            (Err(Error::Unknown(name)), _) => {
                errors.push(format!("--{name} does not exist{}", flags::nearest(&name)));
            }
            (Err(Error::Bad { flag, why, .. }), _) => errors.push(format!("--{flag}: {why}")),
            // The value of an unknown flag.
            _ => {}
        }
    }
    accepted
}

/// Whether a flag means the same on every machine, and its value is no secret.
fn is_portable(flag: &Flag) -> bool {
    const PARTS: [&str; 9] = [
        "-file",
        "-path",
        "-dir",
        "log-outputs",
        "log-rotation",
        "cert",
        "auto-tls",
        "discovery",
        "initial-cluster",
    ];
    flag.kind != Kind::Urls
        && flag.name != "auth-token"
        && !PARTS.iter().any(|part| flag.name.contains(part))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn review(line: &str) -> Flags {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        command_line(&words)
    }

    #[test]
    fn the_command_line_of_kubeadm_has_only_a_former_name() {
        let flags = review(
            "--advertise-client-urls=https://10.0.0.1:2379 --cert-file=/pki/server.crt \
             --client-cert-auth=true --data-dir=/var/lib/etcd --experimental-initial-corrupt-check=true \
             --initial-advertise-peer-urls=https://10.0.0.1:2380 --initial-cluster=a=https://10.0.0.1:2380 \
             --key-file=/pki/server.key --listen-client-urls=https://10.0.0.1:2379 --name a \
             --peer-cert-file=/pki/peer.crt --peer-key-file /pki/peer.key --snapshot-count 10000",
        );
        assert_eq!(flags.errors, [""; 0]);
        assert!(
            matches!(&flags.warnings[..], [warning] if warning.contains("InitialCorruptCheck=true"))
        );
        assert_eq!(
            format!("{:?}", flags.settings),
            r#"{"client-cert-auth": "true", "feature-gates": "InitialCorruptCheck=true", "snapshot-count": "10000"}"#
        );
        assert!(!flags.is_empty && !flags.is_from_file && !flags.forces_new_cluster);
    }

    #[test]
    fn every_rejected_flag_is_reported() {
        let flags =
            review("--enable-v2 --log-output stderr --force-new-cluster --logger=capnslog --name");
        assert_eq!(
            flags.errors,
            [
                "--enable-v2: etcd has removed the v2 API; remove the flag",
                "--log-output does not exist; the most similar setting is --log-outputs",
                "invalid value \"capnslog\" for flag --logger: expected zap"
            ]
        );
        assert!(flags.forces_new_cluster);
        assert!(review("-config-file /etc/etcd.yaml").is_from_file);
        assert!(review("").is_empty);
    }

    #[test]
    fn no_secret_is_returned_and_no_file_is_opened() {
        let flags = review(
            "--discovery=https://host/SECRET --discovery-user root:SECRET --discovery-password -SECRET \
             --discovery-token=SECRET --discovery-endpoints=a:1 --discovery-cacert=/missing/SECRET \
             --discovery-proxy=http://u:SECRET@a:1 --initial-cluster-token SECRET --unknown SECRET \
             --other=SECRET --log-outputs=/missing/SECRET --auth-token=jwt,priv-key=/missing/SECRET,sign-method=HS256",
        );
        assert!(!format!("{flags:?}").contains("SECRET"), "{flags:?}");
        assert_eq!(flags.errors.len(), 3, "{flags:?}");
        assert_eq!(flags.settings["auth-token"], "jwt");
    }

    #[test]
    fn a_member_shows_no_value_that_can_be_a_secret() {
        let words = [
            "--auth-token=jwt,priv-key=/SECRET",
            "--discovery-password=SECRET",
            "--experimental-corrupt-check-time=1m",
            "--initial-cluster-token=SECRET",
            "--listen-peer-urls=http://SECRET:1",
            "--max-txn-ops=9",
        ];
        let given = Given::from_arguments(&words.map(str::to_owned)).unwrap();
        let shown = shown_settings(&given).given;
        assert_eq!(shown.len(), words.len());
        assert_eq!(shown.values().flatten().collect::<Vec<_>>(), ["1m", "9"]);
    }

    #[test]
    fn each_former_name_is_translated_for_etcd_3_7_as_for_this_program() {
        let version = migration::Target::parse("3.7").unwrap().series;
        for flag in FLAGS.iter().filter(|flag| flag.is_former()) {
            let value = match flag.value_kind() {
                Kind::Duration => "1m",
                _ => "1",
            };
            let mut given = Given::default();
            given.set(flag, value.to_owned()).unwrap();
            let settings = [(flag.name.to_owned(), Some(value.to_owned()))].into();
            let for_etcd = migration::EtcdFlags::of(&settings, version);
            assert_eq!(for_etcd.lost, [format!("--{}", flag.name)]);

            let translated = Given::from_arguments(&for_etcd.needed).unwrap();
            given.replace_former_names(&mut Vec::new()).unwrap();
            for present in FLAGS.iter().filter(|flag| !flag.is_former()) {
                assert_eq!(
                    translated.text(present.name),
                    given.text(present.name),
                    "{}",
                    flag.name
                );
            }
        }
    }
}
