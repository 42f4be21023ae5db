//! The configuration file, in etcd's format: YAML or JSON with the names of flags as keys. Booleans
//! and numbers may have any form of YAML 1.1, durations are nanoseconds or Go durations, `null` is
//! the default.
//!
//! ```text
//!   bytes ─▶ events ─▶ yaml ─▶ keys as `section.name` ─▶ values of flags
//! ```
//!
//! A file may be older than the program, so an unknown key is ignored with a warning, except where
//! that could leave a port open ([`ports`]). An invalid value is an error, except under a former name.

mod events;
mod ports;
mod yaml;

use std::collections::BTreeSet;
use std::io::Read as _;

use anyhow::{Context as _, Result, bail, ensure};

use crate::config::member::{INITIAL_CLUSTER_DEFAULT, V2_DROP_DATA};
use crate::flags::{self, CLIENT_NAMES, Flag, Given, Kind};
use yaml::{Mapping, Scalar, Value};

/// A configuration has a few kilobytes; a file above this size is another file, and is rejected.
pub(crate) const FILE_BYTES_MAX: u64 = 4 << 20;

/// Keys in sections, with the corresponding flags.
const IN_SECTIONS: &[(&str, &str)] = &[
    ("client-transport-security.cert-file", "cert-file"),
    ("client-transport-security.key-file", "key-file"),
    ("client-transport-security.client-cert-file", "client-cert-file"),
    ("client-transport-security.client-key-file", "client-key-file"),
    ("client-transport-security.client-cert-auth", "client-cert-auth"),
    ("client-transport-security.trusted-ca-file", "trusted-ca-file"),
    ("client-transport-security.auto-tls", "auto-tls"),
    ("client-transport-security.allowed-cn", CLIENT_NAMES.name),
    ("client-transport-security.allowed-hostname", "client-cert-allowed-hostname"),
    ("peer-transport-security.cert-file", "peer-cert-file"),
    ("peer-transport-security.key-file", "peer-key-file"),
    ("peer-transport-security.client-cert-file", "peer-client-cert-file"),
    ("peer-transport-security.client-key-file", "peer-client-key-file"),
    ("peer-transport-security.client-cert-auth", "peer-client-cert-auth"),
    ("peer-transport-security.trusted-ca-file", "peer-trusted-ca-file"),
    ("peer-transport-security.auto-tls", "peer-auto-tls"),
    ("peer-transport-security.allowed-cn", "peer-cert-allowed-cn"),
    ("peer-transport-security.allowed-hostname", "peer-cert-allowed-hostname"),
    ("peer-transport-security.skip-client-san-verification", "peer-skip-client-san-verification"),
    // etcd also accepts the names of its Go fields, and has no other key for revocation lists.
    ("clienttlsinfo.crlfile", "client-crl-file"),
    ("peertlsinfo.crlfile", "peer-crl-file"),
    ("socket-options.reuse-port", "socket-reuse-port"),
    ("socket-options.reuse-address", "socket-reuse-address"),
    ("discovery-config.token", "discovery-token"),
    ("discovery-config.client.endpoints", "discovery-endpoints"),
    ("discovery-config.client.dial-timeout", "discovery-dial-timeout"),
    ("discovery-config.client.request-timeout", "discovery-request-timeout"),
    ("discovery-config.client.keepalive-time", "discovery-keepalive-time"),
    ("discovery-config.client.keepalive-timeout", "discovery-keepalive-timeout"),
    ("discovery-config.client.secure.insecure-transport", "discovery-insecure-transport"),
    (
        "discovery-config.client.secure.insecure-skip-tls-verify",
        "discovery-insecure-skip-tls-verify",
    ),
    ("discovery-config.client.secure.cert", "discovery-cert"),
    ("discovery-config.client.secure.key", "discovery-key"),
    ("discovery-config.client.secure.cacert", "discovery-cacert"),
    ("discovery-config.client.auth.username", "discovery-user"),
    ("discovery-config.client.auth.password", "discovery-password"),
];

/// Keys that etcd accepts with any value, and that have no effect there either.
const WITHOUT_EFFECT: [&str; 4] = [
    "client-transport-security.skip-client-san-verification",
    "config-file",
    "discovery-fallback",
    "version",
];

/// Reads the settings of a file; warnings go to `warn`.
pub(crate) fn read(path: &str, warn: &mut Vec<String>) -> Result<Given> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .with_context(|| format!("--config-file={path} cannot be read"))?;
    ensure!(
        bytes.len() as u64 <= FILE_BYTES_MAX,
        "--config-file={path} has more than {FILE_BYTES_MAX} bytes; expected a file with settings"
    );
    parse(&bytes, warn).with_context(|| format!("--config-file={path}"))
}

fn parse(bytes: &[u8], warn: &mut Vec<String>) -> Result<Given> {
    let document = yaml::read(bytes, warn).context("the file is not a YAML or JSON mapping")?;
    let mut given = Given::default();
    let mut entries = flatten("", document, &mut given.keys_ignored_by_etcd, warn)?;
    // Sections last: their values replace those of the same flags outside of them.
    entries.sort_by_key(|(key, _)| key.contains('.'));
    given.is_from_file = true;
    let mut outside = BTreeSet::new();
    let mut unknown = Vec::new();
    for (key, value) in entries {
        if value == Value::Null || WITHOUT_EFFECT.contains(&key.as_str()) {
            continue;
        }
        let Some(flag) = flag_of(&key) else {
            unknown.push((key, value));
            continue;
        };
        if let Some((place, _)) = IN_SECTIONS.iter().find(|(_, name)| *name == key) {
            if matches!(&value, Value::Scalar(scalar) if scalar.text.is_empty()) {
                continue;
            }
            outside.insert(flag.name);
            // A setting without a flag is named after its place.
            if *place != key {
                given.keys_ignored_by_etcd.push(key.clone());
                warn.push(format!(
                    "key {key:?} in the configuration file is applied, but etcd would ignore it; its place is {place}"
                ));
            }
        }
        if outside.contains(flag.name) && ports::restricts(&key) && ports::is_off(&value) {
            continue;
        }
        if flag.is_former() {
            let origin = format!("key {key:?} in the configuration file");
            given.set_optional(flag, origin, warn, |given| set(given, flag, &value));
            continue;
        }
        set(&mut given, flag, &value).with_context(|| format!("key {key:?}"))?;
    }
    for (key, value) in unknown {
        ports::check_unknown(&given, &key, &value)?;
        let nearest = flags::nearest(&key);
        warn.push(format!("unknown key {key:?} in the configuration file is ignored{nearest}"));
    }
    Ok(given)
}

/// Returns the values of a mapping and of its sections. As in Go, keys are case-insensitive.
fn flatten(
    above: &str,
    mapping: Mapping,
    ignored_by_etcd: &mut Vec<String>,
    warn: &mut Vec<String>,
) -> Result<Vec<(String, Value)>> {
    let path = |key: &str| format!("{above}{}", key.to_lowercase());
    let mut entries = Vec::new();
    for (key, value) in mapping.replaced {
        let key = path(&key);
        warn.push(format!(
            "key {key:?} occurs more than once in the configuration file; the last value is used"
        ));
        // etcd forgets the whole section, which can open the port.
        if let Value::Mapping(section) = value {
            let earlier = flatten(&format!("{key}."), section, ignored_by_etcd, warn)?.into_iter();
            for (key, value) in earlier.filter(|(key, _)| ports::restricts(key)) {
                warn.push(format!(
                    "key {key:?} of the earlier section applies unless the last one sets it"
                ));
                ignored_by_etcd.push(key.clone());
                entries.push((key, value));
            }
        }
    }
    for (key, value) in mapping.entries {
        let key = path(&key);
        match value {
            value if keys_of(&key).next().is_none() => entries.push((key, value)),
            Value::Mapping(section) => {
                entries.extend(flatten(&format!("{key}."), section, ignored_by_etcd, warn)?)
            }
            value => ensure!(
                ports::is_off(&value),
                "key {key:?}: expected a section, with indented lines such as `key: value` and without dashes"
            ),
        }
    }
    Ok(entries)
}

/// The keys in a section; none if there is no such section.
fn keys_of(section: &str) -> impl Iterator<Item = &'static str> {
    let keys = IN_SECTIONS.iter();
    keys.filter_map(move |(key, _)| key.strip_prefix(section)?.strip_prefix('.'))
}

fn flag_of(key: &str) -> Option<&'static Flag> {
    match IN_SECTIONS.iter().find(|(name, _)| *name == key) {
        Some((_, name)) if *name == CLIENT_NAMES.name => Some(&CLIENT_NAMES),
        Some((_, name)) => flags::find(name),
        // The key of etcd 3.5 and 3.6 differs from their flag.
        None if key == "experimental-snapshot-catch-up-entries" => {
            flags::find("experimental-snapshot-catchup-entries")
        }
        None => flags::find(key),
    }
}

fn set(given: &mut Given, flag: &'static Flag, value: &Value) -> Result<()> {
    match value {
        _ if matches!(flag.kind, Kind::Ignored | Kind::Removed(_)) => {
            given.set(flag, String::new())?;
        }
        Value::Scalar(scalar) => {
            if let Some(text) = as_flag(flag, scalar) {
                given.set(flag, text)?;
            }
        }
        empty if ports::is_off(empty) => {}
        Value::List(items) => {
            let items = items.iter().map(|item| match item {
                Value::Null => Some(String::new()),
                Value::Scalar(scalar) => Some(scalar.text.clone()),
                _ => None,
            });
            let items: Option<Vec<String>> = items.collect();
            given.set_list(flag, items.context("expected a list of strings")?)?;
        }
        _ => bail!("expected a string, a number, a boolean or a list, but found a mapping"),
    }
    Ok(())
}

/// Formats a scalar like the value of a flag; `None` for the default.
fn as_flag(flag: &Flag, scalar: &Scalar) -> Option<String> {
    let number = scalar.number();
    match (flag.name, scalar.text.as_str()) {
        // In a file, etcd takes these values for "not set".
        ("initial-cluster-state" | "raft-read-timeout" | "raft-write-timeout", "")
        | ("initial-cluster", INITIAL_CLUSTER_DEFAULT) => return None,
        ("self-signed-cert-validity", _) if number.as_deref() == Some("0") => return None,
        // And it does not check this one.
        ("v2-deprecation", stage) if stage != V2_DROP_DATA => return Some(flag.default.to_owned()),
        _ => {}
    }
    let converted = match flag.value_kind() {
        Kind::Bool => scalar.bool().map(|switch| switch.to_string()),
        Kind::Int | Kind::Unsigned => number,
        Kind::Duration => number.map(|nanoseconds| format!("{nanoseconds}ns")),
        // A text that is often written as a number, and then not in octal.
        _ if flag.name == "auto-compaction-retention" => {
            number.filter(|_| scalar.text.parse::<u64>().is_err())
        }
        _ => None,
    };
    Some(converted.unwrap_or_else(|| scalar.text.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// etcd 3.7's `etcd.conf.yml.sample`.
    const ETCDS_SAMPLE: &str = include_str!("../testdata/etcd-sample.yml");

    fn read(text: &str) -> (Given, Vec<String>) {
        let mut warnings = Vec::new();
        let mut given = parse(text.as_bytes(), &mut warnings)
            .unwrap_or_else(|error| panic!("{text}: {error:#}"));
        given.replace_former_names(&mut warnings).expect(text);
        (given, warnings)
    }

    #[test]
    fn only_a_key_outside_of_its_section_is_ignored_by_etcd() {
        let (given, warnings) = read("client-transport-security:\n  allowed-cn: [a]");
        assert!(given.keys_ignored_by_etcd.is_empty() && warnings.is_empty(), "{warnings:?}");
        assert_eq!(read("client-crl-file: a").0.keys_ignored_by_etcd, ["client-crl-file"]);
    }

    #[test]
    fn numbers_and_booleans_may_have_any_form_of_yaml() {
        for (text, flag, expected) in [
            ("quota-backend-bytes: 8.589934592e+09", "quota-backend-bytes", 8_589_934_592),
            ("snapshot-count: 1e4", "snapshot-count", 10_000),
            ("snapshot-count: 10_000", "snapshot-count", 10_000),
            ("Snapshot-Count: 0x10", "snapshot-count", 16),
            ("{\"max-wals\": 7}", "max-wals", 7),
            ("max-wals: 7\nmax-wals: 8", "max-wals", 8),
            ("max-wals: 7\nmax-wals:", "max-wals", 5),
            ("max-wals: 7\nMAX-WALS: 8", "max-wals", 7),
            ("max-wals: 010", "max-wals", 8),
            ("max-wals: 08", "max-wals", 8),
            ("\u{feff}max-wals: 7\nname: a\n---\nmax-wals: 8", "max-wals", 7),
            ("max-wals:", "max-wals", 5),
            ("", "max-wals", 5),
            ("# nothing", "max-wals", 5),
        ] {
            assert_eq!(read(text).0.int(flag), expected, "{text}");
        }
        for (text, expected) in [
            ("pre-vote: no", false),
            ("pre-vote: Off", false),
            ("pre-vote: 'False'", false),
            ("pre-vote: yes", true),
            ("pre-vote: ON", true),
        ] {
            assert_eq!(read(text).0.bool("pre-vote"), expected, "{text}");
        }
        let milliseconds = |text| read(text).0.duration("raft-read-timeout").as_millis();
        assert_eq!(milliseconds("raft-read-timeout: 7000000000"), 7000);
        assert_eq!(milliseconds("raft-read-timeout: 7e9"), 7000);
        assert_eq!(milliseconds("raft-read-timeout: 7s"), 7000);
    }

    #[test]
    fn only_the_stage_of_v2_deprecation_that_has_an_effect_is_read() {
        let stage = |text| read(text).0.text("v2-deprecation").to_owned();
        assert_eq!(stage("v2-deprecation: write-only-drop-data"), V2_DROP_DATA);
        assert_eq!(stage("v2-deprecation: not-yet"), "write-only");
    }

    #[test]
    fn a_key_with_a_former_name_yields_to_the_new_one_and_may_be_invalid() {
        let (given, warnings) = read(
            "experimental-corrupt-check-time: 1h\ncorrupt-check-time: 1m\nexperimental-memory-mlock: {a: b}\nexperimental-compaction-batch-limit: many\n",
        );
        assert_eq!(given.duration("corrupt-check-time").as_secs(), 60);
        assert!(!given.is_set("memory-mlock") && !given.is_set("compaction-batch-limit"));
        assert_eq!(warnings.len(), 3, "{warnings:?}");
        assert!(warnings.iter().all(|line| line.contains("is ignored")));
    }

    #[test]
    fn settings_of_other_versions_cause_a_warning() {
        let (given, warnings) = read(
            "proxy: 'off'\nenable-v2: true\nexperimental-snapshot-catch-up-entries: 1e2\nsnapshot-cuont: 7\nno-longer:\nclient-transport-security:\n  cert-file:\n  auto-tls: no\n  key-size: 7\n",
        );
        assert!(!given.is_set("snapshot-count"));
        assert_eq!(given.int("snapshot-catchup-entries"), 100);
        let ends = [
            "the most similar setting is --snapshot-count",
            "\"client-transport-security.key-size\" in the configuration file is ignored",
            "use --snapshot-catchup-entries instead",
            "--enable-v2 has no effect: etcd has removed the v2 API",
            "--proxy has no effect: etcd has removed the v2 proxy",
        ];
        assert_eq!(warnings.len(), ends.len(), "{warnings:?}");
        for (warning, end) in warnings.iter().zip(ends) {
            assert!(warning.ends_with(end), "{warning}");
        }
    }

    #[test]
    fn the_section_of_discovery_sets_its_flags() {
        let (given, warnings) = read(
            "discovery-config: {token: t, client: {endpoints: [a, b], dial-timeout: 3000000000, secure: {cacert: ca.pem}, auth: {username: root}}}",
        );
        assert_eq!(warnings, [""; 0]);
        for (flag, expected) in [
            ("discovery-token", "t"),
            ("discovery-endpoints", "a,b"),
            ("discovery-dial-timeout", "3000000000ns"),
            ("discovery-cacert", "ca.pem"),
            ("discovery-user", "root"),
        ] {
            assert_eq!(given.text(flag), expected, "{flag}");
        }
    }

    #[test]
    fn invalid_settings_are_rejected_also_in_a_section() {
        for (text, part) in [
            ("discovery-config: {client: {dial-timeout: soon}}", "--discovery-dial-timeout"),
            ("client-transport-security: [{client-cert-auth: true}]", "expected a section"),
            ("max-wals: many", "expected a whole number"),
            ("max-wals: 1.5", "1.5"),
            ("max-wals: {a: 1}", "found a mapping"),
        ] {
            let mut warnings = Vec::new();
            let refused = parse(text.as_bytes(), &mut warnings);
            let words = format!("{:?} {warnings:?}", refused.map_err(|error| format!("{error:#}")));
            assert!(words.contains(part), "{words}");
        }
    }

    #[test]
    fn an_unknown_key_that_may_restrict_a_tls_port_is_rejected() {
        const VERIFIES: &str = "trusted-ca-file: ca, ";
        for (others, unknown, is_accepted) in [
            ("", "client-cert-auht: true", false),
            ("", "'<<': {client-cert-auth: true}", false),
            ("client-cert-auth: true, ", "ca-file: ca", false),
            (VERIFIES, "allowed-cns: [a]", false),
            (VERIFIES, "crl-file: crl", false),
            (VERIFIES, "ca-file: ca", true),
            (VERIFIES, "peer-client-cert-auth: true", true),
            ("", "ca-file: '', other: false, third: []", true),
        ] {
            for port in ["client", "peer"] {
                let text = format!(
                    "listen-{port}-urls: https://127.0.0.1:1\n{port}-transport-security: {{cert-file: c, {others}{unknown}}}"
                );
                let result = parse(text.as_bytes(), &mut Vec::new());
                assert_eq!(result.is_ok(), is_accepted, "{text}: {result:?}");
            }
        }
    }

    #[test]
    fn a_restriction_is_kept_wherever_it_is_written() {
        for text in [
            "client-cert-auth: true",
            "client-transport-security: {client-cert-auth: true}\nclient-cert-auth: false",
            "client-transport-security: {client-cert-auth: false}\nclient-cert-auth: true",
            "client-transport-security: {client-cert-auth: true}\nclient-transport-security: {}",
            "a: &a {client-cert-auth: true}\nclient-transport-security: {<<: *a}",
        ] {
            let (given, warnings) = read(text);
            assert!(given.bool("client-cert-auth"), "{text}");
            assert!(!warnings.is_empty(), "{text}");
        }
        let (given, _) = read("client-transport-security: {allowed-cn: ['Doe, J.', '']}");
        assert_eq!(given.list(CLIENT_NAMES.name), ["Doe, J.", ""]);
    }

    #[test]
    fn the_sample_file_of_etcd_is_accepted() {
        let (given, mut warnings) = read(ETCDS_SAMPLE);
        let config = crate::config::build(&given, &mut warnings).expect("a valid configuration");
        assert_eq!(config.member.cluster.name, "default");
        assert!(!config.member.cluster.strict_reconfig_check);
        assert_eq!(config.log.outputs, ["stderr"]);
        let all = warnings.join("\n");
        assert!(all.contains("--proxy has no effect"), "{all}");
        assert!(config.rpc.has_profiles);
    }

    #[test]
    fn a_nonblocking_output_of_rke2_is_the_output_that_it_names() {
        for (text, output, is_warned) in [
            ("log-outputs:\n- nonblock:stderr", "stderr", false),
            ("log-outputs: ['nonblock:stdout?timeout=5ms']", "stdout", true),
            ("log-outputs: ['nonblock:/etcd.log']", "/etcd.log", false),
        ] {
            let (given, mut warnings) = read(text);
            let config = crate::config::build(&given, &mut warnings).expect(text);
            assert_eq!(config.log.outputs, [output]);
            assert_eq!(warnings.concat().contains("--log-outputs"), is_warned, "{warnings:?}");
        }
    }
}
