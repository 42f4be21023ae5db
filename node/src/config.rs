//! Validates the flags, environment or file and builds a [`Config`], with one part for each
//! component. All invalid settings are found here, before a port is bound or a directory is
//! created.
//!
//! [`build`] is the list of the steps. Their order is the order of the errors and warnings.

mod audit_log;
pub(crate) mod diagnostics;
pub(crate) mod log;
pub(crate) mod member;

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use server::config::Requests;

use crate::discover::{self, Discovery};
use crate::flags::Given;
use crate::log::Log;
use crate::security::{self, Security};
use crate::urls::{self, Listen, Listeners};
use crate::values::{or_default, positive};

/// The stages of `--v2-deprecation`. etcd 3.7 accepts all of them and uses the first.
const V2_DEPRECATION: [&str; 4] =
    ["write-only", "write-only-skip-check", member::V2_DROP_DATA, "gone"];

/// The shortest time between two pings of a client, as in grpc-go; shorter values are raised to it.
const KEEPALIVE_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// The configuration of a member process.
#[derive(Debug)]
pub(crate) struct Config {
    pub member: server::config::Config,
    /// `--discovery-*`: how the first start finds the members, in place of `--initial-cluster`.
    pub discovery: Option<Discovery>,
    pub listeners: Listeners,
    /// `--cert-file` and others
    pub client_security: Security,
    /// `--peer-cert-file` and others
    pub peer_security: Security,
    /// `--bootstrap-defrag-threshold-megabytes` in bytes: the database is defragmented at the start
    /// if it has at least this much free space.
    pub defragment_free_bytes_min: Option<u64>,
    /// `--enable-distributed-tracing`
    pub tracing: Option<telemetry::trace::Settings>,
    pub rpc: rpc::Config,
    pub log: Log,
    pub audit: Option<audit::Config>,
}

/// Validates the settings and builds the configuration. Warnings are added to `warn`.
pub(crate) fn build(given: &Given, warn: &mut Vec<String>) -> Result<Config> {
    let log = log::settings(given, warn)?;
    let listeners = urls::listeners(given)?;
    let advertised = urls::advertised(given, &listeners)?;
    let is_new = member::is_new_cluster(given)?;
    discovery_fallback(given, warn)?;
    deprecated(given, warn)?;
    let is_strict = member::is_rule_strict(given)?;
    let raft = member::raft(given)?;
    let discovery = discover::settings(given, warn)?;
    let data_dir = member::data_dir(given, warn);
    let (client_security, peer_security) = port_security(given, &listeners, &data_dir, warn)?;
    warn_of_risks(given, warn);
    let features = member::features(given, warn)?;
    let transport = member::transport(given, &peer_security, &advertised, &features, warn);
    let compact_hash_check_time = member::compact_hash_check_time(given)?;
    let extensive_metrics = has_extensive_metrics(given)?;
    let storage = member::storage(given, data_dir)?;
    let requests = member::requests(given)?;
    let mut cluster = member::cluster(given, advertised, discovery.as_ref(), is_new, is_strict)?;
    let background = member::background(given, compact_hash_check_time, warn)?;
    let auth = member::auth(given, warn)?;
    cluster.initial_cluster = member::initial_cluster(given, &cluster, &storage, warn)?;
    let rpc = rpc(given, &requests, extensive_metrics)?;
    let defragment_free_bytes_min = defragment_free_bytes_min(given)?;
    Ok(Config {
        member: server::config::Config {
            cluster,
            raft,
            transport,
            storage,
            requests,
            auth,
            background,
            features,
            repair: member::repair(given, [&client_security, &peer_security]),
        },
        discovery,
        listeners,
        client_security,
        peer_security,
        defragment_free_bytes_min,
        tracing: diagnostics::tracing(given)?,
        rpc,
        log,
        audit: audit_log::settings(given, warn)?,
    })
}

fn discovery_fallback(given: &Given, warn: &mut Vec<String>) -> Result<()> {
    match given.text("discovery-fallback") {
        "exit" => {}
        "proxy" => warn.push(
            "--discovery-fallback=proxy has no effect: the v2 proxy was removed, as in etcd"
                .to_owned(),
        ),
        other => {
            bail!("invalid value {other:?} for flag --discovery-fallback: expected exit or proxy")
        }
    }
    Ok(())
}

/// Warns of flags that have lost their effect; with etcd's text of those that etcd 3.8 removes.
fn deprecated(given: &Given, warn: &mut Vec<String>) -> Result<()> {
    let stage = given.text("v2-deprecation");
    ensure!(
        stage.split(',').all(|stage| V2_DEPRECATION.contains(&stage)),
        "invalid value {stage:?} for flag -v2-deprecation: invalid value {stage:?}; expected one of {}",
        V2_DEPRECATION.join(", ")
    );
    let flags = [
        (
            "repair-diverged",
            "--repair-diverged has no effect: the majority of hashes can be wrong, so it replaces no database",
        ),
        (
            "max-snapshots",
            "--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8.",
        ),
        (
            "v2-deprecation",
            "--v2-deprecation is deprecated and scheduled for removal in v3.8. The default value is enforced, ignoring user input.",
        ),
    ];
    if member::may_drop_v2_keys(given) {
        // etcd's own tests expect its warning for this value too.
        warn.push(format!(
            "unlike etcd 3.7, Quorate follows --v2-deprecation={}: keys of the v2 API are dropped",
            member::V2_DROP_DATA
        ));
    }
    let given = flags.iter().filter(|(flag, _)| given.is_set(flag));
    warn.extend(given.map(|(_, words)| (*words).to_owned()));
    Ok(())
}

/// The TLS settings of the client ports and of the peer port.
fn port_security(
    given: &Given,
    listeners: &Listeners,
    data_dir: &Path,
    warn: &mut Vec<String>,
) -> Result<(Security, Security)> {
    let of_clients = [&listeners.client, &listeners.http, &listeners.metrics];
    let of_clients: Vec<&Listen> = of_clients.into_iter().flatten().collect();
    let tls = security::shared(given, warn)?;
    let client = security::client(given, tls.clone(), &of_clients, data_dir, warn)?;
    let peer = security::peer(given, tls, &listeners.peer, data_dir, warn)?;
    Ok((client, peer))
}

/// Warns of valid settings that do not suit a cluster in production.
fn warn_of_risks(given: &Given, warn: &mut Vec<String>) {
    if given.text("name") == "default" {
        warn.push(
            "this member has the default name; set --name before adding members, because each needs its own name"
                .to_owned(),
        );
    }
    if given.bool("unsafe-no-fsync") {
        warn.push(
            "--unsafe-no-fsync: acknowledged writes can be lost if the machine fails".to_owned(),
        );
    }
}

fn has_extensive_metrics(given: &Given) -> Result<bool> {
    let metrics = given.text("metrics");
    ensure!(
        matches!(metrics, "" | "basic" | "extensive"),
        "invalid value {metrics:?} for flag --metrics: expected basic or extensive"
    );
    Ok(metrics == "extensive")
}

/// The settings of gRPC and HTTP on the client ports.
fn rpc(given: &Given, requests: &Requests, extensive_metrics: bool) -> Result<rpc::Config> {
    let keepalive_interval = given.duration("grpc-keepalive-interval");
    let keepalive_timeout = given.duration("grpc-keepalive-timeout");
    Ok(rpc::Config {
        max_request_bytes: requests.max_request_bytes,
        max_txn_ops: requests.max_txn_ops,
        has_profiles: diagnostics::has_profiles(given),
        max_concurrent_streams: match u32::try_from(given.int("max-concurrent-streams")) {
            Ok(0) => u32::MAX,
            Ok(streams) => streams,
            Err(_) => bail!("--max-concurrent-streams must be between 0 and 4294967295"),
        },
        // The default of grpc-go, which etcd gets for 0.
        keepalive_min_time: or_default(
            given.duration("grpc-keepalive-min-time"),
            Duration::from_secs(300),
        ),
        keepalive_interval: if keepalive_interval.is_zero() || keepalive_timeout.is_zero() {
            Duration::ZERO
        } else {
            keepalive_interval.max(KEEPALIVE_INTERVAL_MIN)
        },
        keepalive_timeout,
        warning_unary_request_duration: or_default(
            given.duration("warning-unary-request-duration"),
            Duration::from_millis(300),
        ),
        cors: given.list("cors"),
        enable_gateway: given.bool("enable-grpc-gateway"),
        gateway_origins: if given.is_set("cors") { given.list("cors") } else { Vec::new() },
        host_whitelist: given.list("host-whitelist"),
        watch_progress_notify_interval: requests.watch_progress_notify_interval,
        extensive_metrics,
        has_usage: given.bool("usage"),
        shown_settings: rpc::ShownSettings::default(),
    })
}

fn defragment_free_bytes_min(given: &Given) -> Result<Option<u64>> {
    let megabytes = positive(given, "bootstrap-defrag-threshold-megabytes")?;
    Ok((megabytes > 0).then(|| megabytes.saturating_mul(1 << 20)))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use anyhow::anyhow;
    use server::config::AutoCompaction;
    use tls::Address;

    use super::*;
    use crate::flags::{FLAGS, Kind, WITHOUT_EFFECT};

    fn config(line: &str) -> Result<Config> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        build(&Given::from_arguments(&words).map_err(|e| anyhow!("{e}"))?, &mut Vec::new())
    }

    #[test]
    fn the_defaults_are_those_of_etcd() {
        let config = config("").unwrap();
        assert_eq!(config.member.storage.data_dir, PathBuf::from("default.etcd"));
        assert_eq!(
            config.member.cluster.initial_cluster,
            [("default".to_owned(), "http://localhost:2380".to_owned())]
        );
        assert_eq!(
            config.listeners.client[0].address,
            Address::Tcp("127.0.0.1:2379".parse().unwrap())
        );
        assert_eq!(config.member.storage.quota_bytes, Some(2 << 30));
    }

    #[test]
    fn a_default_peer_url_that_the_initial_cluster_lists_is_kept() {
        for name in ["default", "a"] {
            let line = format!(
                "--name={name} --listen-peer-urls=http://0.0.0.0:2380 --initial-cluster={name}=http://localhost:2380"
            );
            let member = config(&line).unwrap().member;
            assert_eq!(member.cluster.advertise_peer_urls, ["http://localhost:2380"]);
        }
    }

    #[test]
    fn errors_contain_the_invalid_value() {
        let text = |line: &str| format!("{:#}", config(line).unwrap_err());
        assert!(
            text("--listen-client-urls http://127.0.0.1:1")
                .contains("--advertise-client-urls is required")
        );
        assert!(text("--election-timeout 100").contains("at least as 5 times"));
        assert!(text("--listen-peer-urls http://node1:2380").contains("expected IP in URL"));
        assert!(text("--listen-peer-urls 127.0.0.1:2380").contains("URL scheme"));
        let rate = "--enable-distributed-tracing --distributed-tracing-sampling-rate=1000001";
        assert!(text(rate).contains("\"1000001\""));
        assert!(text("--audit-writes=/a,").contains("\"/a,\" for flag --audit-writes"));
        assert!(text("--audit-log-max-bytes=-1").contains("\"-1\""));
        assert!(text("--audit-on-failure=refuse").contains("set --audit-log-path"));
        assert!(text("--initial-cluster a").contains("name=peerURL"));
        assert!(text("--initial-cluster-state old").contains("expected new or existing"));
        assert!(text("--auto-compaction-mode x").contains("unknown auto-compaction-mode"));
        assert!(text("--feature-gates Nope=true").contains("unrecognized feature gate: Nope"));
        assert!(text("--listen-peer-urls unix://").contains("path of the socket is missing"));
    }

    #[test]
    fn retention_has_units_by_mode() {
        let mode = |line: &str| config(line).unwrap().member.background.auto_compaction;
        assert_eq!(
            mode("--auto-compaction-retention 1"),
            Some(AutoCompaction::Periodic(Duration::from_secs(3600)))
        );
        assert_eq!(
            mode("--auto-compaction-retention 10m"),
            Some(AutoCompaction::Periodic(Duration::from_secs(600)))
        );
        assert_eq!(
            mode("--auto-compaction-mode revision --auto-compaction-retention 500"),
            Some(AutoCompaction::Revision(500))
        );
        assert_eq!(mode("--auto-compaction-retention 0"), None);
        assert_eq!(mode("--auto-compaction-retention="), None);
        // This number of hours exceeds 32 bits, and Go's longest duration.
        assert_eq!(mode("--auto-compaction-retention 4294967297"), None);
        assert_eq!(
            mode("--auto-compaction-mode revision --auto-compaction-retention 1s"),
            Some(AutoCompaction::Revision(1_000_000_000))
        );
        assert_eq!(
            mode("--auto-compaction-retention 2562047"),
            Some(AutoCompaction::Periodic(Duration::from_secs(2_562_047 * 3600)))
        );
    }

    #[test]
    fn zero_is_the_default_or_off_as_in_etcd() {
        let text = |line: &str| format!("{:?}", config(line).unwrap());
        for flag in [
            "auth-token-ttl",
            "max-concurrent-streams",
            "snapshot-catchup-entries",
            "snapshot-count",
            "warning-unary-request-duration",
            "watch-progress-notify-interval",
        ] {
            assert_eq!(text(&format!("--{flag}=0")), text(""), "{flag}");
        }
        for (line, seconds) in [
            ("--grpc-keepalive-timeout=0", 0),
            ("--grpc-keepalive-timeout=-1s", 0),
            ("--grpc-keepalive-interval=0", 0),
            ("--grpc-keepalive-interval=1ms", 1),
        ] {
            let interval = config(line).unwrap().rpc.keepalive_interval;
            assert_eq!(interval, Duration::from_secs(seconds), "{line}");
        }
    }

    #[test]
    fn feature_gates_add_up_and_a_named_gate_has_precedence() {
        let line = "--feature-gates=CompactHashCheck=false --feature-gates=AllAlpha=true";
        let member = config(line).unwrap().member;
        assert!(!member.features.compact_hash_check && member.features.initial_corrupt_check);
    }

    /// The configuration and the warnings.
    fn outcome(words: &[String]) -> String {
        let mut warnings = Vec::new();
        let given = Given::from_arguments(words).expect("valid flags");
        format!("{:?} {warnings:?}", build(&given, &mut warnings))
    }

    #[test]
    fn every_flag_has_an_effect_or_causes_a_warning() {
        const SERVICE: &str = "--discovery-endpoints=a:1 --discovery-token=t";
        const CLIENT_TLS: &str = "--cert-file=c --key-file=k \
            --listen-client-urls=https://127.0.0.1:7 --advertise-client-urls=https://a:1";
        const TRACING: &str = "--enable-distributed-tracing";
        const PEER_TLS: &str = "--peer-cert-file=c --peer-key-file=k";
        /// Flags for which the rule below returns no valid other value, with the flags that they
        /// require.
        const VALUES: &[(&str, &str, &str)] = &[
            ("listen-peer-urls", "http://127.0.0.1:7", ""),
            ("listen-client-urls", "http://127.0.0.1:7", "--advertise-client-urls=http://a:1"),
            ("listen-client-http-urls", "http://127.0.0.1:7", ""),
            ("listen-metrics-urls", "http://127.0.0.1:7", ""),
            ("initial-advertise-peer-urls", "http://127.0.0.1:7", ""),
            ("advertise-client-urls", "http://127.0.0.1:7", ""),
            ("initial-cluster", "default=http://127.0.0.1:7", ""),
            ("initial-cluster-state", "existing", ""),
            ("auto-compaction-mode", "revision", "--auto-compaction-retention=7"),
            ("auto-compaction-retention", "7", ""),
            ("discovery-fallback", "proxy", ""),
            ("discovery-srv-name", "blue", "--discovery-srv=example.com"),
            ("discovery-endpoints", "a:1", "--discovery-token=t"),
            ("discovery-token", "t", "--discovery-endpoints=a:1"),
            ("discovery-dial-timeout", "7s", SERVICE),
            ("discovery-request-timeout", "7s", SERVICE),
            ("discovery-keepalive-time", "17s", SERVICE),
            ("discovery-keepalive-timeout", "7s", SERVICE),
            ("discovery-insecure-transport", "false", SERVICE),
            ("discovery-insecure-skip-tls-verify", "true", SERVICE),
            ("discovery-cert", "a.pem", SERVICE),
            ("discovery-key", "a.pem", SERVICE),
            ("discovery-cacert", "a.pem", SERVICE),
            ("discovery-user", "root", SERVICE),
            (
                "discovery-password",
                "secret",
                "--discovery-endpoints=a:1 --discovery-token=t --discovery-user=u",
            ),
            ("v2-deprecation", "write-only-drop-data", ""),
            ("distributed-tracing-address", "a:1", TRACING),
            ("distributed-tracing-service-name", "other", TRACING),
            ("distributed-tracing-instance-id", "other", TRACING),
            ("distributed-tracing-sampling-rate", "7", TRACING),
            ("metrics", "extensive", ""),
            ("logger", "capnslog", ""),
            ("log-level", "debug", ""),
            ("audit-on-failure", "refuse", "--audit-log-path=a.log"),
            ("log-format", "console", ""),
            ("enable-log-rotation", "true", "--log-outputs=a.log"),
            (
                "log-rotation-config-json",
                r#"{"maxage":7}"#,
                "--enable-log-rotation --log-outputs=a.log",
            ),
            ("feature-gates", "LeaseCheckpoint=true", ""),
            ("quorate-membership-rule", "etcd", ""),
            ("hold-cluster-version", "3.5", ""),
            ("client-cert-file", "other", CLIENT_TLS),
            ("client-key-file", "other", CLIENT_TLS),
            ("client-crl-file", "other", CLIENT_TLS),
            ("client-cert-allowed-hostname", "other", CLIENT_TLS),
            ("trusted-ca-file", "other", CLIENT_TLS),
            ("client-cert-auth", "true", CLIENT_TLS),
            ("peer-client-cert-file", "other", PEER_TLS),
            ("peer-client-key-file", "other", PEER_TLS),
            ("peer-crl-file", "other", PEER_TLS),
            ("peer-trusted-ca-file", "other", PEER_TLS),
            ("peer-cert-allowed-cn", "other", PEER_TLS),
            ("peer-cert-allowed-hostname", "other", PEER_TLS),
            (
                "self-signed-cert-validity",
                "7",
                "--peer-auto-tls --listen-peer-urls=https://127.0.0.1:7",
            ),
        ];
        /// Read before there is a configuration (`main.rs`).
        const READ_BEFORE: [&str; 2] = ["config-file", "version"];
        let mut without_effect = Vec::new();
        for flag in FLAGS {
            let listed = VALUES.iter().find(|(name, ..)| *name == flag.name);
            let value = match (listed, flag.kind) {
                // `flags::former` has the tests of these.
                (_, Kind::Ignored | Kind::Removed(_) | Kind::Renamed | Kind::Gate(_)) => continue,
                (Some((_, value, _)), _) => value,
                (None, Kind::Bool) if flag.default == "true" => "false",
                (None, Kind::Bool) => "true",
                (None, Kind::Int | Kind::Unsigned) => "77",
                (None, Kind::Duration) => "77m",
                (None, Kind::Text | Kind::Urls) => "other",
            };
            let words = |value: Option<&str>| {
                let own = value.map(|value| format!("--{}={value}", flag.name));
                let with = listed.map_or("", |(.., with)| with).split_whitespace();
                let with = with.map(str::to_owned);
                own.into_iter().chain(with).collect::<Vec<_>>()
            };
            if outcome(&words(Some(value))) == outcome(&words(None)) {
                without_effect.push(flag.name);
            }
        }
        without_effect.retain(|name| !READ_BEFORE.contains(name));
        let known: Vec<&str> = WITHOUT_EFFECT.iter().map(|(name, _)| *name).collect();
        without_effect.sort_unstable();
        assert_eq!(without_effect, known);
    }

    /// A field that no code reads is a flag without effect.
    #[test]
    fn every_field_of_the_configuration_is_used() {
        let mut sources = String::new();
        let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("crates");
        for folder in [crates.join("server/src"), crates.join("rpc/src"), crates.join("../src")] {
            for entry in walkdir::WalkDir::new(&folder) {
                let path = entry.unwrap().into_path();
                if path.is_dir() {
                    continue;
                }
                // These files set the fields, so their names there are not uses.
                let own = crates.join("../src");
                if path == own.join("config.rs") || path.starts_with(own.join("config")) {
                    continue;
                }
                sources += &std::fs::read_to_string(path).unwrap();
            }
        }
        let fields = |text: String| -> Vec<String> {
            let lines = text.lines().filter_map(|line| line.strip_prefix("    "));
            let named = lines.filter(|line| !line.starts_with(' '));
            let names = named.filter_map(|line| Some(line.split_once(": ")?.0.to_owned()));
            names.collect()
        };
        let config = config("").unwrap();
        let parts = [
            format!("{:#?}", config.member),
            format!("{:#?}", config.member.cluster),
            format!("{:#?}", config.member.raft),
            format!("{:#?}", config.member.transport),
            format!("{:#?}", config.member.storage),
            format!("{:#?}", config.member.requests),
            format!("{:#?}", config.member.auth),
            format!("{:#?}", config.member.background),
            format!("{:#?}", config.member.features),
            format!("{:#?}", config.listeners),
            format!("{:#?}", config.rpc),
            format!("{:#?}", config.log),
            format!("{:#?}", config.listeners.client[0]),
            format!("{config:#?}"),
        ];
        let unread = |field: &String| {
            let read = format!(".{field}");
            let part = |rest: &str| {
                rest.starts_with(|next: char| next.is_ascii_alphanumeric() || next == '_')
            };
            !sources.split(&read).skip(1).any(|rest| !part(rest))
        };
        let all: Vec<String> = parts.into_iter().flat_map(fields).collect();
        assert!(all.len() > 50, "{all:?}");
        let unread: Vec<&String> = all.iter().filter(|field| unread(field)).collect();
        assert!(unread.is_empty(), "never read: {unread:?}");
    }
}
