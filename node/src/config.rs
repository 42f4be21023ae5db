//! Validates the flags, environment or file and builds a [`Config`], with one part for each
//! component. All invalid settings are found here, before a port is bound or a directory is
//! created.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use jwt::Jwt;
use server::config::{AuthToken, AutoCompaction, QUOTA_BYTES_DEFAULT};
use tls::{Address, Connector, Protocols};

use crate::discover::{self, Discovery};
use crate::flags::{self, Given, parse_bool, parse_duration};
use crate::journal;
use crate::security::{self, Security};

/// The longest election timeout that etcd accepts, in milliseconds (embed `maxElectionMs`).
const ELECTION_MS_MAX: i64 = 50_000;

/// The shortest timeouts of peer connections (etcd `rafthttp.DefaultConnReadTimeout`); shorter
/// values are raised to it.
const RAFT_TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// The stages of `--v2-deprecation`. etcd accepts all of them and uses the first.
const V2_DEPRECATION: [&str; 4] = [
    "write-only",
    "write-only-skip-check",
    "write-only-drop-data",
    "gone",
];

/// Go's longest duration, in hours.
const HOURS_MAX: u64 = i64::MAX as u64 / 1_000_000_000 / 3600;

/// The shortest time between two pings of a client, as in grpc-go; shorter values are raised to it.
const KEEPALIVE_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// etcd's default of `--initial-cluster`, which packages write into their files. It stands for this
/// member alone, whatever its name is.
pub(crate) const INITIAL_CLUSTER_DEFAULT: &str = "default=http://localhost:2380";

/// The configuration of a member process.
#[derive(Debug)]
pub(crate) struct Config {
    pub member: server::config::Config,
    /// `--discovery-*`: how the first start finds the members, in place of `--initial-cluster`.
    pub discovery: Option<Discovery>,
    /// `--listen-client-urls`
    pub client_listeners: Vec<Listen>,
    /// `--listen-client-http-urls`; if there is one, `client_listeners` serve only gRPC.
    pub http_listeners: Vec<Listen>,
    /// `--listen-peer-urls`
    pub peer_listeners: Vec<Listen>,
    /// `--listen-metrics-urls`
    pub metrics_listeners: Vec<Listen>,
    /// `--cert-file` and others
    pub client_security: Security,
    /// `--peer-cert-file` and others
    pub peer_security: Security,
    /// `--bootstrap-defrag-threshold-megabytes` in bytes: the database is defragmented at the start
    /// if it has at least this much free space.
    pub defragment_free_bytes_min: Option<u64>,
    pub rpc: rpc::Config,
    pub log: Log,
}

/// One address to listen on, with the URL it came from.
#[derive(Debug, Clone)]
pub(crate) struct Listen {
    /// The name of the flag, for error texts.
    pub flag: &'static str,
    pub url: String,
    pub address: Address,
    /// The scheme is `https` or `unixs`.
    pub is_tls: bool,
    /// `--socket-reuse-port`
    pub reuse_port: bool,
}

/// `--log-*`
#[derive(Debug, Clone)]
pub(crate) struct Log {
    /// `--log-level`
    pub level: String,
    /// `--log-format=json`
    pub json: bool,
    /// `--log-outputs`
    pub outputs: Vec<String>,
}

/// Validates the settings and builds the configuration. Warnings are added to `warn`.
pub(crate) fn build(given: &Given, warn: &mut Vec<String>) -> Result<Config> {
    let name = given.text("name").to_owned();
    let log = log(given)?;

    let peer_listeners = listeners(given, "listen-peer-urls")?;
    let client_listeners = listeners(given, "listen-client-urls")?;
    let http_listeners = listeners(given, "listen-client-http-urls")?;
    let metrics_listeners = listeners(given, "listen-metrics-urls")?;
    ensure!(
        !peer_listeners.is_empty(),
        "--listen-peer-urls is empty; specify at least one URL"
    );
    ensure!(
        !client_listeners.is_empty(),
        "--listen-client-urls is empty; specify at least one URL"
    );

    for http in &http_listeners {
        ensure!(
            !client_listeners
                .iter()
                .any(|other| other.address == http.address),
            "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url {}; use different ports",
            http.url
        );
    }

    let advertise_peer_urls = urls(given, "initial-advertise-peer-urls")?;
    let advertise_peer_urls = match is_listed(given, &advertise_peer_urls) {
        true => advertise_peer_urls,
        false => advertised(given, "initial-advertise-peer-urls", &peer_listeners)?,
    };
    let advertise_client_urls = advertised(given, "advertise-client-urls", &client_listeners)?;
    for url in &advertise_peer_urls {
        ensure!(
            !url_host(url).is_empty(),
            "--initial-advertise-peer-urls \"{url}\" must be \"host:port\" (unexpected empty host)"
        );
    }
    for url in &advertise_client_urls {
        ensure!(
            url.starts_with("unix") || !url_host(url).is_empty(),
            "--advertise-client-urls \"{url}\" must be in the format \"host:port\" (unexpected empty host)"
        );
    }
    if given.is_set("listen-client-urls")
        && !given.is_set("advertise-client-urls")
        && !given.is_from_file
    {
        bail!("--advertise-client-urls is required when --listen-client-urls is set explicitly");
    }

    let state = given.text("initial-cluster-state");
    ensure!(
        state == "new" || state == "existing",
        "invalid value {state:?} for flag --initial-cluster-state: expected new or existing"
    );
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
    deprecated(given, warn)?;
    warn.extend(given.without_effect());

    let rule = given.text("quorate-membership-rule");
    ensure!(
        rule == "strict" || rule == "etcd",
        "invalid value {rule:?} for flag --quorate-membership-rule: expected strict or etcd"
    );

    let tick_ms = given.int("heartbeat-interval");
    let election_ms = given.int("election-timeout");
    ensure!(
        tick_ms > 0,
        "--heartbeat-interval must be >0 (set to {tick_ms}ms)"
    );
    ensure!(
        election_ms > 0,
        "--election-timeout must be >0 (set to {election_ms}ms)"
    );
    ensure!(
        tick_ms.saturating_mul(5) <= election_ms,
        "--election-timeout[{election_ms}ms] should be at least as 5 times as --heartbeat-interval[{tick_ms}ms]"
    );
    ensure!(
        election_ms <= ELECTION_MS_MAX,
        "--election-timeout[{election_ms}ms] is too long, and should be set less than {ELECTION_MS_MAX}ms"
    );

    let discovery = discover::settings(given, warn)?;
    // Until the members are found, the cluster is this member alone.
    let own_name = if name.is_empty() { "default" } else { &name };
    let alone = advertise_peer_urls.iter();
    let alone = alone
        .map(|url| (own_name.to_owned(), url.clone()))
        .collect();
    let initial_cluster = match given.text("initial-cluster") {
        "" => Ok(alone),
        INITIAL_CLUSTER_DEFAULT if name != "default" => Ok(alone),
        text => initial_cluster(text),
    };

    let data_dir = match given.text("data-dir") {
        "" => {
            warn.push(format!("'data-dir' was empty; using default {name}.etcd"));
            PathBuf::from(format!("{name}.etcd"))
        }
        dir => PathBuf::from(dir),
    };
    let all_client_listeners = [&client_listeners, &http_listeners, &metrics_listeners];
    let all_client_listeners: Vec<&Listen> = all_client_listeners.into_iter().flatten().collect();
    let tls = security::shared(given, warn)?;
    let client_security =
        security::client(given, tls.clone(), &all_client_listeners, &data_dir, warn)?;
    let peer_security = security::peer(given, tls, &peer_listeners, &data_dir, warn)?;
    if name == "default" {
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

    let gates = feature_gates(given.text("feature-gates"), warn)?;
    ensure!(
        !gates.lease_checkpoint_persist || gates.lease_checkpoint,
        "enabling feature gate LeaseCheckpointPersist requires enabling feature gate LeaseCheckpoint"
    );
    let compact_hash_check_time = given.duration("compact-hash-check-time");
    ensure!(
        !compact_hash_check_time.is_zero(),
        "--compact-hash-check-time must be >0 (set to {})",
        given.text("compact-hash-check-time")
    );

    let metrics = given.text("metrics");
    ensure!(
        matches!(metrics, "" | "basic" | "extensive"),
        "invalid value {metrics:?} for flag --metrics: expected basic or extensive"
    );
    if given.is_set("grpc-keepalive-min-time") {
        warn.push(format!(
            "--grpc-keepalive-min-time={} has no effect: every ping of a client is answered",
            given.text("grpc-keepalive-min-time")
        ));
    }

    let mut member = server::config::Config {
        name,
        data_dir,
        wal_dir: Some(given.text("wal-dir"))
            .filter(|d| !d.is_empty())
            .map(PathBuf::from),
        advertise_peer_urls,
        advertise_client_urls,
        initial_cluster: Vec::new(),
        initial_cluster_token: match &discovery {
            Some(Discovery::Service(service)) => service.token.clone(),
            _ => given.text("initial-cluster-token").to_owned(),
        },
        initial_cluster_token_given: given.is_set("initial-cluster-token")
            || matches!(discovery, Some(Discovery::Service(_))),
        new_cluster: state == "new",
        tick: Duration::from_millis(tick_ms as u64),
        election_ticks: (election_ms / tick_ms) as u32,
        initial_election_tick_advance: given.bool("initial-election-tick-advance"),
        pre_vote: given.bool("pre-vote"),
        strict_reconfig_check: given.bool("strict-reconfig-check"),
        strict_membership_rule: rule == "strict",
        force_new_cluster: given.bool("force-new-cluster"),
        unsafe_no_fsync: given.bool("unsafe-no-fsync"),
        snapshot_count: match positive(given, "snapshot-count")? {
            0 => 10_000,
            count => count,
        },
        snapshot_catchup_entries: match positive(given, "snapshot-catchup-entries")? {
            0 => 5000,
            entries => entries,
        },
        max_snapshots: positive(given, "max-snapshots")? as usize,
        max_wals: positive(given, "max-wals")? as usize,
        quota_bytes: match given.int("quota-backend-bytes") {
            0 => Some(QUOTA_BYTES_DEFAULT),
            bytes if bytes < 0 => None,
            bytes => Some(bytes as u64),
        },
        backend_batch_interval: or_default(
            given.duration("backend-batch-interval"),
            Duration::from_millis(100),
        ),
        backend_batch_limit: match given.int("backend-batch-limit") {
            0 => 10_000,
            ..0 => 1,
            limit => limit as usize,
        },
        max_txn_ops: positive(given, "max-txn-ops")? as usize,
        max_request_bytes: positive(given, "max-request-bytes")? as usize,
        max_learners: positive(given, "max-learners")? as usize,
        auto_compaction: auto_compaction(given, warn)?,
        compaction_batch_limit: match given.int("compaction-batch-limit") {
            ..=0 => 1000,
            limit => limit as usize,
        },
        compaction_sleep_interval: or_default(
            given.duration("compaction-sleep-interval"),
            Duration::from_millis(10),
        ),
        watch_progress_notify_interval: or_default(
            given.duration("watch-progress-notify-interval"),
            Duration::from_secs(600),
        )
        .max(Duration::from_millis(100)),
        warning_apply_duration: given.duration("warning-apply-duration"),
        corrupt_check_time: given.duration("corrupt-check-time"),
        initial_corrupt_check: gates.initial_corrupt_check,
        compact_hash_check: gates.compact_hash_check,
        compact_hash_check_time,
        lease_checkpoint: gates.lease_checkpoint,
        lease_checkpoint_persist: gates.lease_checkpoint_persist,
        peer_tls: Connector::new(peer_security.settings.clone(), Protocols::Http1),
        raft_read_timeout: given.duration("raft-read-timeout").max(RAFT_TIMEOUT_MIN),
        raft_write_timeout: given.duration("raft-write-timeout").max(RAFT_TIMEOUT_MIN),
        auth_token: auth_token(given.text("auth-token"), warn)?,
        auth_token_ttl: match positive(given, "auth-token-ttl")? {
            0 => Duration::from_secs(300),
            seconds => Duration::from_secs(seconds),
        },
        bcrypt_cost: bcrypt_cost(given, warn),
        client_cert_auth: given.bool("client-cert-auth"),
        downgrade_check_time: given.duration("downgrade-check-time"),
    };

    match initial_cluster {
        Ok(members) => member.initial_cluster = members,
        // Only the first start needs the flag, and etcd does not read it later.
        Err(error) if member.database_path().exists() && member.wal_dir().exists() => {
            warn.push(format!(
                "{error:#}; it is ignored, because this member has data"
            ));
        }
        Err(error) => return Err(error),
    }

    let keepalive_interval = given.duration("grpc-keepalive-interval");
    let keepalive_timeout = given.duration("grpc-keepalive-timeout");
    let rpc = rpc::Config {
        max_request_bytes: member.max_request_bytes,
        max_txn_ops: member.max_txn_ops,
        max_concurrent_streams: match u32::try_from(given.int("max-concurrent-streams")) {
            Ok(0) => u32::MAX,
            Ok(streams) => streams,
            Err(_) => bail!("--max-concurrent-streams must be between 0 and 4294967295"),
        },
        keepalive_interval: match keepalive_interval.is_zero() || keepalive_timeout.is_zero() {
            true => Duration::ZERO,
            false => keepalive_interval.max(KEEPALIVE_INTERVAL_MIN),
        },
        keepalive_timeout,
        warning_unary_request_duration: or_default(
            given.duration("warning-unary-request-duration"),
            Duration::from_millis(300),
        ),
        cors: given.list("cors"),
        host_whitelist: given.list("host-whitelist"),
        watch_progress_notify_interval: member.watch_progress_notify_interval,
        extensive_metrics: metrics == "extensive",
    };
    Ok(Config {
        member,
        discovery,
        client_listeners,
        http_listeners,
        defragment_free_bytes_min: match positive(given, "bootstrap-defrag-threshold-megabytes")? {
            0 => None,
            megabytes => Some(megabytes.saturating_mul(1 << 20)),
        },
        peer_listeners,
        metrics_listeners,
        client_security,
        peer_security,
        rpc,
        log,
    })
}

/// Warns with etcd's text of flags that etcd 3.8 removes.
fn deprecated(given: &Given, warn: &mut Vec<String>) -> Result<()> {
    let stage = given.text("v2-deprecation");
    ensure!(
        stage
            .split(',')
            .all(|stage| V2_DEPRECATION.contains(&stage)),
        "invalid value {stage:?} for flag -v2-deprecation: invalid value {stage:?}; expected one of {}",
        V2_DEPRECATION.join(", ")
    );
    let flags = [
        (
            "max-snapshots",
            "--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8.",
        ),
        (
            "v2-deprecation",
            "--v2-deprecation is deprecated and scheduled for removal in v3.8. The default value is enforced, ignoring user input.",
        ),
    ];
    let given = flags.iter().filter(|(flag, _)| given.is_set(flag));
    warn.extend(given.map(|(_, words)| (*words).to_owned()));
    Ok(())
}

/// Parses `--auth-token`: a type, and options after commas.
fn auth_token(text: &str, warn: &mut Vec<String>) -> Result<AuthToken> {
    let (kind, options) = text.split_once(',').unwrap_or((text, ""));
    match kind {
        "simple" => Ok(AuthToken::Simple),
        "" => Ok(AuthToken::None),
        "jwt" => Jwt::from_options(options, warn)
            .map(|jwt| AuthToken::Jwt(Arc::new(jwt)))
            .with_context(|| format!("invalid value {text:?} for flag --auth-token")),
        _ => bail!("invalid value {text:?} for flag --auth-token: expected simple or jwt,OPTIONS"),
    }
}

/// The costs that bcrypt supports. etcd uses its default instead of another value.
fn bcrypt_cost(given: &Given, warn: &mut Vec<String>) -> u32 {
    const DEFAULT: u32 = 10;
    match u32::try_from(given.int("bcrypt-cost")) {
        Ok(cost @ 4..=31) => cost,
        _ => {
            warn.push(format!(
                "--bcrypt-cost={} is not between 4 and 31; using {DEFAULT}",
                given.text("bcrypt-cost")
            ));
            DEFAULT
        }
    }
}

fn positive(given: &Given, flag: &'static str) -> Result<u64> {
    let value = given.int(flag);
    u64::try_from(value)
        .map_err(|_| anyhow!("invalid value \"{value}\" for flag --{flag}: expected 0 or more"))
}

/// The default for a zero, which Go programs use as "not set".
pub(crate) fn or_default(value: Duration, default: Duration) -> Duration {
    if value.is_zero() { default } else { value }
}

/// As in etcd, the retention is a whole number or a duration in both modes.
fn auto_compaction(given: &Given, warn: &mut Vec<String>) -> Result<Option<AutoCompaction>> {
    let mode = given.text("auto-compaction-mode");
    ensure!(
        mode == "periodic" || mode == "revision",
        "unknown auto-compaction-mode {mode:?}; use periodic or revision"
    );
    let retention = match given.text("auto-compaction-retention") {
        "" => "0",
        text => text,
    };
    let number = retention.parse::<i64>().ok().filter(|number| *number >= 0);
    let compaction = match (number, parse_duration(retention)) {
        (Some(0), _) | (None, Some(Duration::ZERO)) => return Ok(None),
        (Some(revisions), _) if mode == "revision" => AutoCompaction::Revision(revisions),
        (Some(hours), _) if hours as u64 > HOURS_MAX => {
            warn.push(format!(
                "--auto-compaction-retention={retention} is a number of hours, so nothing is compacted; for revisions, set --auto-compaction-mode=revision"
            ));
            return Ok(None);
        }
        (Some(hours), _) => AutoCompaction::Periodic(Duration::from_secs(hours as u64 * 3600)),
        (None, Some(length)) if mode == "revision" => {
            let revisions = length.as_nanos() as i64;
            warn.push(format!(
                "--auto-compaction-retention={retention} with --auto-compaction-mode=revision keeps {revisions} revisions, one for each nanosecond; for a time, set --auto-compaction-mode=periodic"
            ));
            AutoCompaction::Revision(revisions)
        }
        (None, Some(length)) => AutoCompaction::Periodic(length),
        (None, None) => bail!(
            "invalid value {retention:?} for flag --auto-compaction-retention with --auto-compaction-mode={mode}: expected a whole number of {}",
            match mode {
                "periodic" => "hours or a duration such as 30m",
                _ => "revisions",
            }
        ),
    };
    Ok(Some(compaction))
}

#[derive(Debug)]
struct Gates {
    initial_corrupt_check: bool,
    compact_hash_check: bool,
    lease_checkpoint: bool,
    lease_checkpoint_persist: bool,
}

/// `--feature-gates=Name=bool,…` with etcd 3.7's names.
fn feature_gates(text: &str, warn: &mut Vec<String>) -> Result<Gates> {
    let mut named = BTreeMap::new();
    for pair in flags::split_list(text) {
        let (name, value) = pair.split_once('=').ok_or_else(|| {
            anyhow!("invalid value {pair:?} for flag --feature-gates: missing bool value, expected Name=true")
        })?;
        let (name, value) = (name.trim(), value.trim());
        let on = parse_bool(value).ok_or_else(|| {
            anyhow!(
                "invalid value {pair:?} for flag --feature-gates: {value:?} is not true or false"
            )
        })?;
        ensure!(
            flags::FEATURE_GATES.contains(&name) || name == "AllAlpha" || name == "AllBeta",
            "invalid value {pair:?} for flag --feature-gates: unrecognized feature gate: {name}"
        );
        named.insert(name.to_owned(), on);
    }
    // A gate that is named has precedence over `AllAlpha`, in any order.
    let alpha = |name: &str| named.get(name).or(named.get("AllAlpha")) == Some(&true);
    // This build implements only the defaults of these gates.
    for name in [
        "StopGRPCServiceOnDefrag",
        "SetMemberLocalAddr",
        "PriorityRequest",
    ] {
        if alpha(name) {
            warn.push(format!("feature gate {name}=true has no effect"));
        }
    }
    for name in [
        "AllBeta",
        "TxnModeWriteWithSharedBuffer",
        "FastLeaseKeepAlive",
    ] {
        if named.get(name) == Some(&false) {
            warn.push(format!("feature gate {name}=false has no effect"));
        }
    }
    Ok(Gates {
        initial_corrupt_check: alpha("InitialCorruptCheck"),
        compact_hash_check: alpha("CompactHashCheck"),
        lease_checkpoint: alpha("LeaseCheckpoint"),
        lease_checkpoint_persist: alpha("LeaseCheckpointPersist"),
    })
}

fn initial_cluster(text: &str) -> Result<Vec<(String, String)>> {
    let mut members = Vec::new();
    for part in flags::split_list(text) {
        let (name, url) = part.split_once('=').ok_or_else(|| {
            anyhow!(
                "invalid value {part:?} in --initial-cluster: expected name=peerURL, for example node1=http://10.0.0.1:2380"
            )
        })?;
        members.push((
            name.trim().to_owned(),
            check_url("initial-cluster", url.trim())?,
        ));
    }
    Ok(members)
}

/// Whether `--initial-cluster` has this member at one of these URLs. It could not start with others.
fn is_listed(given: &Given, urls: &[String]) -> bool {
    let members = initial_cluster(given.text("initial-cluster")).unwrap_or_default();
    let mut members = members.iter();
    members.any(|(name, url)| name == given.text("name") && urls.contains(url))
}

/// The URLs to advertise. As in etcd, a member that listens on `0.0.0.0` replaces the default by the
/// address of the host's default route.
fn advertised(given: &Given, flag: &'static str, listeners: &[Listen]) -> Result<Vec<String>> {
    let urls = urls(given, flag)?;
    let is_default = flags::find(flag).is_some_and(|flag| urls == [flag.default]);
    if is_default
        && let Some(first) = listeners.first()
        && let ("0.0.0.0", Address::Tcp(address)) = (url_host(&first.url), &first.address)
        && let Some(host) = default_host()
    {
        return Ok(vec![format!(
            "http://{}",
            SocketAddr::new(host, address.port())
        )]);
    }
    Ok(urls)
}

/// The source address of the default route. Connecting a UDP socket selects it and sends nothing;
/// the destinations are reserved for documentation, so that no other route matches them.
fn default_host() -> Option<IpAddr> {
    let routes = [
        ("0.0.0.0:0", "203.0.113.1:9"),
        ("[::]:0", "[2001:db8::1]:9"),
    ];
    routes.into_iter().find_map(|(any, destination)| {
        let socket = UdpSocket::bind(any).ok()?;
        socket.connect(destination).ok()?;
        Some(socket.local_addr().ok()?.ip())
    })
}

fn urls(given: &Given, flag: &'static str) -> Result<Vec<String>> {
    let mut list = given
        .list(flag)
        .iter()
        .map(|url| check_url(flag, url))
        .collect::<Result<Vec<_>>>()?;
    list.sort();
    list.dedup();
    Ok(list)
}

/// etcd's `types.NewURLs`: a scheme, `host:port` and no path, or the path of a unix socket.
pub(crate) fn check_url(flag: &str, url: &str) -> Result<String> {
    let invalid_scheme = || {
        anyhow!(
            "invalid value {url:?} for flag --{flag}: URL scheme must be http, https, unix, or unixs: {url}"
        )
    };
    let (scheme, rest) = url.split_once(':').ok_or_else(invalid_scheme)?;
    let scheme = scheme.to_ascii_lowercase();
    let scheme = scheme.as_str();
    if matches!(scheme, "unix" | "unixs") {
        ensure!(
            flag.contains("client") || flag.contains("metrics"),
            "invalid value {url:?} for flag --{flag}: members do not reach each other by unix sockets; use http://host:port or https://host:port"
        );
        ensure!(
            !rest.trim_start_matches("//").is_empty(),
            "invalid value {url:?} for flag --{flag}: the path of the socket is missing, for example unix:///run/etcd.sock"
        );
        return Ok(format!("{scheme}:{rest}"));
    }
    let rest = rest.strip_prefix("//").ok_or_else(invalid_scheme)?;
    ensure!(matches!(scheme, "http" | "https"), invalid_scheme());
    let host_port = rest.strip_suffix('/').unwrap_or(rest);
    ensure!(
        !host_port.contains('/'),
        "invalid value {url:?} for flag --{flag}: URL must not contain a path: {url}"
    );
    let port = host_port
        .rsplit_once(':')
        .map(|(_, port)| port)
        .unwrap_or("");
    ensure!(
        port.parse::<u16>().is_ok(),
        "invalid value {url:?} for flag --{flag}: URL address does not have the form \"host:port\": {url}"
    );
    Ok(format!("{scheme}://{host_port}"))
}

/// The host part of a checked URL, without brackets; empty for a unix socket.
pub(crate) fn url_host(url: &str) -> &str {
    if url.starts_with("unix") {
        return "";
    }
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let host = rest.rsplit_once(':').map_or(rest, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

fn listeners(given: &Given, flag: &'static str) -> Result<Vec<Listen>> {
    let urls = urls(given, flag)?.into_iter();
    let listeners = urls.map(|url| {
        Ok(Listen {
            flag,
            address: listen_address(flag, &url)?,
            is_tls: url.starts_with("https:") || url.starts_with("unixs:"),
            url,
            reuse_port: given.bool("socket-reuse-port"),
        })
    });
    listeners.collect()
}

fn listen_address(flag: &str, url: &str) -> Result<Address> {
    if let Some((_, path)) = url.split_once(':').filter(|_| url.starts_with("unix")) {
        return Ok(Address::Unix(
            path.strip_prefix("//").unwrap_or(path).into(),
        ));
    }
    let host = url_host(url);
    // As etcd (`checkBindURLs`): a listener is an IP address or localhost.
    ensure!(
        host == "localhost" || host.is_empty() || host.parse::<std::net::IpAddr>().is_ok(),
        "invalid value {url:?} for flag --{flag}: expected IP in URL for binding ({url})"
    );
    let port: u16 = url
        .rsplit_once(':')
        .and_then(|(_, p)| p.parse().ok())
        .expect("checked before");
    let host = if host.is_empty() { "0.0.0.0" } else { host };
    let addresses: Vec<SocketAddr> = (host, port)
        .to_socket_addrs()
        .with_context(|| format!("flag --{flag}={url}: the host cannot be resolved"))?
        .collect();
    let v4 = addresses.iter().find(|address| address.is_ipv4());
    let address = v4.or(addresses.first());
    address
        .map(|address| Address::Tcp(*address))
        .ok_or_else(|| anyhow!("flag --{flag}={url}: the host has no address"))
}

fn log(given: &Given) -> Result<Log> {
    let level = match given.text("log-level").to_ascii_lowercase().as_str() {
        "" => "info".to_owned(),
        "warning" => "warn".to_owned(),
        level => level.to_owned(),
    };
    ensure!(
        ["debug", "info", "warn", "error", "dpanic", "panic", "fatal"].contains(&level.as_str()),
        "invalid value {level:?} for flag --log-level: expected debug, info, warn, error, panic or fatal"
    );
    let format = given.text("log-format");
    ensure!(
        matches!(format, "" | "json" | "console"),
        "invalid value {format:?} for flag --log-format: expected json or console"
    );
    let logger = given.text("logger");
    ensure!(
        logger == "zap",
        "invalid value {logger:?} for flag --logger: expected zap"
    );
    let mut outputs: Vec<String> = Vec::new();
    for output in given.list("log-outputs") {
        let mut forms = ["file://localhost/", "file:///", "file:/"].into_iter();
        let path = forms.find_map(|form| Some(format!("/{}", output.strip_prefix(form)?)));
        let output = path.unwrap_or(output);
        if !outputs.contains(&output) {
            outputs.push(output);
        }
    }
    if outputs.is_empty() {
        outputs.push("default".to_owned());
    }
    for output in &outputs {
        if output == journal::OUTPUT {
            ensure!(
                outputs.len() == 1,
                "--log-outputs={} has {output} and other outputs; use only {output}, or only the others",
                outputs.join(",")
            );
            continue;
        }
        // Checked before the first file is created.
        let folder = Path::new(output)
            .parent()
            .filter(|folder| !folder.as_os_str().is_empty());
        ensure!(
            folder.is_none_or(Path::is_dir),
            "invalid value {output:?} for flag --log-outputs: its directory does not exist; create it first"
        );
    }
    Ok(Log {
        level,
        json: format != "console",
        outputs,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::{FLAGS, Kind, WITHOUT_EFFECT};

    fn config(line: &str) -> Result<Config> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        build(
            &Given::from_arguments(&words).map_err(|e| anyhow!("{e}"))?,
            &mut Vec::new(),
        )
    }

    #[test]
    fn the_defaults_are_those_of_etcd() {
        let config = config("").unwrap();
        assert_eq!(config.member.data_dir, PathBuf::from("default.etcd"));
        assert_eq!(
            config.member.initial_cluster,
            [("default".to_owned(), "http://localhost:2380".to_owned())]
        );
        assert_eq!(
            config.client_listeners[0].address,
            Address::Tcp("127.0.0.1:2379".parse().unwrap())
        );
        assert_eq!(config.member.quota_bytes, Some(2 << 30));
    }

    #[test]
    fn a_default_peer_url_that_the_initial_cluster_lists_is_kept() {
        for name in ["default", "a"] {
            let line = format!(
                "--name={name} --listen-peer-urls=http://0.0.0.0:2380 --initial-cluster={name}=http://localhost:2380"
            );
            let member = config(&line).unwrap().member;
            assert_eq!(member.advertise_peer_urls, ["http://localhost:2380"]);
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
        assert!(text("--initial-cluster a").contains("name=peerURL"));
        assert!(text("--initial-cluster-state old").contains("expected new or existing"));
        assert!(text("--auto-compaction-mode x").contains("unknown auto-compaction-mode"));
        assert!(text("--feature-gates Nope=true").contains("unrecognized feature gate: Nope"));
        assert!(text("--listen-peer-urls unix:///a").contains("by unix sockets"));
    }

    #[test]
    fn retention_has_units_by_mode() {
        let mode = |line: &str| config(line).unwrap().member.auto_compaction;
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
            Some(AutoCompaction::Periodic(Duration::from_secs(
                2_562_047 * 3600
            )))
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
        assert!(!member.compact_hash_check && member.initial_corrupt_check);
    }

    #[test]
    fn a_feature_gate_without_effect_causes_a_warning() {
        let warnings_of = |gates: &str| {
            let mut warnings = Vec::new();
            feature_gates(gates, &mut warnings).unwrap();
            warnings
        };
        for gate in [
            "FastLeaseKeepAlive=false",
            "TxnModeWriteWithSharedBuffer=false",
            "AllBeta=false",
            "StopGRPCServiceOnDefrag=true",
            "SetMemberLocalAddr=true",
            "PriorityRequest=true",
        ] {
            let text = format!("feature gate {gate} has no effect");
            assert_eq!(warnings_of(gate), [text]);
        }
        assert_eq!(warnings_of("AllAlpha=true").len(), 3);
        let defaults = "FastLeaseKeepAlive=true,TxnModeWriteWithSharedBuffer=true,AllBeta=true,\
            StopGRPCServiceOnDefrag=false,SetMemberLocalAddr=false,PriorityRequest=false,\
            AllAlpha=false,LeaseCheckpoint=true,CompactHashCheck=true";
        assert_eq!(warnings_of(defaults), [""; 0]);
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
        const PEER_TLS: &str = "--peer-cert-file=c --peer-key-file=k";
        /// Flags for which the rule below returns no valid other value, with the flags that they
        /// require.
        const VALUES: &[(&str, &str, &str)] = &[
            ("listen-peer-urls", "http://127.0.0.1:7", ""),
            (
                "listen-client-urls",
                "http://127.0.0.1:7",
                "--advertise-client-urls=http://a:1",
            ),
            ("listen-client-http-urls", "http://127.0.0.1:7", ""),
            ("listen-metrics-urls", "http://127.0.0.1:7", ""),
            ("initial-advertise-peer-urls", "http://127.0.0.1:7", ""),
            ("advertise-client-urls", "http://127.0.0.1:7", ""),
            ("initial-cluster", "default=http://127.0.0.1:7", ""),
            ("initial-cluster-state", "existing", ""),
            (
                "auto-compaction-mode",
                "revision",
                "--auto-compaction-retention=7",
            ),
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
            ("v2-deprecation", "gone", ""),
            ("metrics", "extensive", ""),
            ("logger", "capnslog", ""),
            ("log-level", "debug", ""),
            ("log-format", "console", ""),
            ("feature-gates", "LeaseCheckpoint=true", ""),
            ("quorate-membership-rule", "etcd", ""),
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
                (_, Kind::Ignored | Kind::Later(_) | Kind::Removed(_)) => continue,
                (None, Kind::NoEffect(_)) => "1",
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
        for folder in [
            crates.join("server/src"),
            crates.join("rpc/src"),
            crates.join("../src"),
        ] {
            for entry in walkdir::WalkDir::new(&folder) {
                let path = entry.unwrap().into_path();
                if path.is_dir() {
                    continue;
                }
                // This file sets the fields, so their names here are not uses.
                if path.ends_with("src/config.rs") && !path.starts_with(crates.join("server")) {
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
            format!("{:#?}", config.rpc),
            format!("{:#?}", config.log),
            format!("{:#?}", config.client_listeners[0]),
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
