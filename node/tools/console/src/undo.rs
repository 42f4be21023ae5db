//! The command line that brings keys back. The console only shows it.

use readable::{command_line, escape};

use crate::store::Keys;

const PROGRAM: &str = "quorate-backup";

/// The words before the keys: the program, and how it reaches this cluster.
pub(crate) struct Undo(Vec<String>);

impl Undo {
    /// Repeats the connection flags of the console, without a password or a token.
    pub(crate) fn new(flags: &connect::Flags, endpoints: &[String]) -> Undo {
        let mut words = vec![PROGRAM.to_owned(), "undo".to_owned()];
        // With a flag for TLS, an endpoint without a scheme would use TLS.
        let tls = &flags.tls;
        let has_tls_flag = [&tls.cacert, &tls.cert, &tls.key].iter().any(|file| file.is_some())
            || tls.insecure_skip_tls_verify == Some(true);
        let with_scheme = |endpoint: &String| {
            let needs_scheme = has_tls_flag && !endpoint.contains("://");
            format!("{}{endpoint}", if needs_scheme { "http://" } else { "" })
        };
        let endpoints: Vec<String> = endpoints.iter().map(with_scheme).collect();
        words.push(flag("endpoints", &endpoints.join(",")));
        let files = [
            ("cacert", &flags.tls.cacert),
            ("cert", &flags.tls.cert),
            ("key", &flags.tls.key),
            ("password-file", &flags.password_file),
        ];
        for (name, file) in files {
            let file = file.as_ref().and_then(|file| std::path::absolute(file).ok());
            words.extend(file.map(|file| flag(name, &file.to_string_lossy())));
        }
        if flags.tls.insecure_skip_tls_verify == Some(true) {
            words.push("--insecure-skip-tls-verify".to_owned());
        }
        words.extend(user(flags).map(|name| flag("user", name)));
        Undo(words)
    }

    /// For a console that the kubectl plugin has started; `None` if no endpoint has the name of a Pod
    /// of the operator, `CLUSTER-N.CLUSTER-peers.NAMESPACE.svc`.
    pub(crate) fn with_plugin(endpoints: &[String]) -> Option<Undo> {
        let (cluster, namespace) = endpoints.iter().find_map(|endpoint| {
            let mut labels = endpoint.trim_start_matches("https://").split(['.', ':']);
            let [pod, service, namespace, svc] = [(); 4].map(|()| labels.next());
            let cluster = service?.strip_suffix("-peers")?;
            (pod?.starts_with(cluster) && svc? == "svc").then_some((cluster, namespace?))
        })?;
        Some(Undo(
            ["kubectl", "quorate", "undo", cluster, "-n", namespace].map(str::to_owned).into(),
        ))
    }

    /// The command that restores the keys as they were at a revision.
    pub(crate) fn command(&self, keys: &Keys, revision: i64, is_overwritten: bool) -> String {
        let kind = if matches!(keys, Keys::One(_)) { "name" } else { "prefix" };
        // The command reads `\xNN` as a byte, so every key can be written for every shell.
        let mut words = vec![flag(kind, &escape(keys.name())), format!("--revision={revision}")];
        words.extend(is_overwritten.then(|| "--overwritten".to_owned()));
        self.with(&words)
    }

    /// The command that restores those of the keys that were deleted from `first` to `last`.
    pub(crate) fn of_deletion(&self, keys: &Keys, first: i64, last: i64) -> String {
        let command = self.command(keys, first.saturating_sub(1), false);
        match keys {
            Keys::One(_) => command,
            Keys::Prefix(_) => format!("{command} --until={last}"),
        }
    }

    /// For the key of a Namespace of Kubernetes, the command that lists the deletions in it.
    pub(crate) fn of_namespace(&self, keys: &Keys) -> Option<String> {
        let Keys::One(key) = keys else { return None };
        let name = str::from_utf8(key.strip_prefix(b"/registry/namespaces/")?).ok()?;
        // For the plugin, `--namespace` is that of the cluster.
        let kind = if self.0.first()? == PROGRAM { "namespace" } else { "of-namespace" };
        Some(self.with(&[flag(kind, name)]))
    }

    fn with(&self, words: &[String]) -> String {
        command_line(&[&self.0, words].concat())
    }
}

fn user(flags: &connect::Flags) -> Option<&str> {
    let user = flags.user.as_deref()?;
    // As in etcdctl, a name may contain a colon if the password has a flag of its own.
    let has_password = flags.password.as_ref().is_some_and(|password| !password.is_empty());
    let has_own_password = has_password || flags.password_file.is_some();
    let name = if has_own_password { user } else { user.split(':').next()? };
    Some(name).filter(|name| !name.is_empty())
}

fn flag(name: &str, value: &str) -> String {
    format!("--{name}={value}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_passes_on_exactly_the_bytes_of_a_key() {
        let all: Vec<u8> = (0..=255).collect();
        let special = "a b  'c' \"d\" $(echo e) `f` \\x41 ! * ~ é;#".as_bytes();
        for key in [special, b"", &all] {
            let line = Undo(vec!["printf".to_owned(), "%s".to_owned()]).command(
                &Keys::One(key.into()),
                7,
                false,
            );
            assert_eq!(readable::printable(&line), line);
            let output = std::process::Command::new("sh").args(["-c", &line]).output().unwrap();
            let passed = readable::unescape(str::from_utf8(&output.stdout).unwrap());
            assert_eq!(passed, [b"--name=", key, b"--revision=7"].concat(), "{line}");
        }
    }

    #[test]
    fn an_empty_password_flag_does_not_make_the_password_part_of_the_name() {
        let name = Some("root:hunter2".to_owned());
        let password = Some(String::new());
        let flags = connect::Flags { user: name, password, ..Default::default() };
        assert_eq!(user(&flags), Some("root"));
    }

    #[test]
    fn the_command_has_the_connection_but_no_password() {
        let tls = connect::TlsFlags { cacert: Some("/tls/ca.crt".into()), ..Default::default() };
        let user = Some("root:hunter2".to_owned());
        let flags = connect::Flags { user, tls, ..Default::default() };
        let endpoints = ["https://q-0.q-peers.shop.svc:2379".to_owned()];
        assert_eq!(
            Undo::new(&flags, &endpoints).command(&Keys::One("/a b".into()), 7, false),
            "quorate-backup undo --endpoints=https://q-0.q-peers.shop.svc:2379 \
             --cacert=/tls/ca.crt --user=root --name='/a b' --revision=7"
        );
        let plugin = Undo::with_plugin(&endpoints).unwrap();
        assert_eq!(
            plugin.command(&Keys::Prefix("/a".into()), 7, true),
            "kubectl quorate undo q -n shop --prefix=/a --revision=7 --overwritten"
        );
        assert!(Undo::with_plugin(&["127.0.0.1:2379".to_owned()]).is_none());
    }
}
