//! Builds the parts of [`server::config::Config`], with one function for each part.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use jwt::Jwt;
use server::config::{
    Auth, AuthToken, AutoCompaction, Background, Budget, Cluster, Features, QUOTA_BYTES_DEFAULT,
    Raft, Repair, Requests, Storage, Transport, VersionHold,
};
use tls::{Connector, Protocols};

use crate::discover::Discovery;
use crate::flags::{self, Given, parse_bool, parse_duration};
use crate::security::Security;
use crate::urls::{self, Advertised};
use crate::values::{or_default, positive};

/// The longest election timeout that etcd accepts, in milliseconds (embed `maxElectionMs`).
pub(crate) const ELECTION_MS_MAX: i64 = 50_000;

/// The shortest timeouts of peer connections (etcd `rafthttp.DefaultConnReadTimeout`); shorter
/// values are raised to it.
const RAFT_TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// Go's longest duration, in hours.
const HOURS_MAX: u64 = i64::MAX as u64 / 1_000_000_000 / 3600;

/// etcd's default of `--initial-cluster`, which packages write into their files. It stands for this
/// member alone, whatever its name is.
pub(crate) const INITIAL_CLUSTER_DEFAULT: &str = "default=http://localhost:2380";

/// Whether `--initial-cluster-state` is `new`.
pub(super) fn is_new_cluster(given: &Given) -> Result<bool> {
    let state = given.text("initial-cluster-state");
    ensure!(
        state == "new" || state == "existing",
        "invalid value {state:?} for flag --initial-cluster-state: expected new or existing"
    );
    Ok(state == "new")
}

/// Whether `--quorate-membership-rule` is `strict`.
pub(super) fn is_rule_strict(given: &Given) -> Result<bool> {
    let rule = given.text("quorate-membership-rule");
    ensure!(
        rule == "strict" || rule == "etcd",
        "invalid value {rule:?} for flag --quorate-membership-rule: expected strict or etcd"
    );
    Ok(rule == "strict")
}

/// The cluster without its first members, which [`initial_cluster`] returns.
pub(super) fn cluster(
    given: &Given,
    advertised: Advertised,
    discovery: Option<&Discovery>,
    new_cluster: bool,
    strict_membership_rule: bool,
) -> Result<Cluster> {
    Ok(Cluster {
        name: given.text("name").to_owned(),
        advertise_peer_urls: advertised.peer,
        advertise_client_urls: advertised.client,
        initial_cluster: Vec::new(),
        initial_cluster_token: match discovery {
            Some(Discovery::Service(service)) => service.token.clone(),
            _ => given.text("initial-cluster-token").to_owned(),
        },
        initial_cluster_token_given: given.is_set("initial-cluster-token")
            || matches!(discovery, Some(Discovery::Service(_))),
        new_cluster,
        force_new_cluster: given.bool("force-new-cluster"),
        strict_reconfig_check: given.bool("strict-reconfig-check"),
        strict_membership_rule,
        max_learners: positive(given, "max-learners")? as usize,
        version_hold: version_hold(given)?,
    })
}

/// `--hold-cluster-version`; an empty value is no hold.
fn version_hold(given: &Given) -> Result<Option<VersionHold>> {
    match given.text("hold-cluster-version") {
        "" => Ok(None),
        text => text.parse().map(Some).map_err(|expected| {
            anyhow!("invalid value {text:?} for flag --hold-cluster-version: {expected}")
        }),
    }
}

/// `--initial-cluster`. Without it, the cluster is this member alone until discovery finds others.
pub(super) fn initial_cluster(
    given: &Given,
    cluster: &Cluster,
    storage: &Storage,
    warn: &mut Vec<String>,
) -> Result<Vec<(String, String)>> {
    let name = cluster.name.as_str();
    let own_name = if name.is_empty() { "default" } else { name };
    let alone = cluster.advertise_peer_urls.iter();
    let alone = alone.map(|url| (own_name.to_owned(), url.clone())).collect();
    let members = match given.text("initial-cluster") {
        "" => Ok(alone),
        INITIAL_CLUSTER_DEFAULT if name != "default" => Ok(alone),
        text => urls::initial_cluster(text),
    };
    match members {
        // Only the first start needs the flag, and etcd does not read it later.
        Err(error) if storage.database_path().exists() && storage.wal_dir().exists() => {
            warn.push(format!("{error:#}; it is ignored, because this member has data"));
            Ok(Vec::new())
        }
        members => members,
    }
}

/// Heartbeats and elections.
pub(super) fn raft(given: &Given) -> Result<Raft> {
    let tick_ms = given.int("heartbeat-interval");
    let election_ms = given.int("election-timeout");
    ensure!(tick_ms > 0, "--heartbeat-interval must be >0 (set to {tick_ms}ms)");
    ensure!(election_ms > 0, "--election-timeout must be >0 (set to {election_ms}ms)");
    ensure!(
        tick_ms.saturating_mul(5) <= election_ms,
        "--election-timeout[{election_ms}ms] should be at least as 5 times as --heartbeat-interval[{tick_ms}ms]"
    );
    ensure!(
        election_ms <= ELECTION_MS_MAX,
        "--election-timeout[{election_ms}ms] is too long, and should be set less than {ELECTION_MS_MAX}ms"
    );
    Ok(Raft {
        tick: Duration::from_millis(tick_ms as u64),
        election_ticks: (election_ms / tick_ms) as u32,
        initial_election_tick_advance: given.bool("initial-election-tick-advance"),
        pre_vote: given.bool("pre-vote"),
    })
}

/// The connections to peers.
pub(super) fn transport(
    given: &Given,
    peer_security: &Security,
    advertised: &Advertised,
    features: &Features,
    warn: &mut Vec<String>,
) -> Transport {
    let mut settings = peer_security.settings.clone();
    if features.set_member_local_addr {
        settings.local_address = local_address(&advertised.peer, warn);
    }
    Transport {
        peer_tls: Connector::new(settings, Protocols::Http1),
        raft_read_timeout: given.duration("raft-read-timeout").max(RAFT_TIMEOUT_MIN),
        raft_write_timeout: given.duration("raft-write-timeout").max(RAFT_TIMEOUT_MIN),
    }
}

/// The source address of connections to peers, for `SetMemberLocalAddr`.
fn local_address(peer_urls: &[String], warn: &mut Vec<String>) -> Option<IpAddr> {
    let hosts = peer_urls.iter().map(|url| urls::url_host(url));
    let mut addresses = hosts.filter_map(|host| host.parse::<IpAddr>().ok());
    let address = addresses.find(|address| !address.is_loopback() && !address.is_unspecified());
    if address.is_none() {
        warn.push(format!(
            "unable to set a member local address due to lack of suitable local addresses: SetMemberLocalAddr needs an IP address other than loopback in --initial-advertise-peer-urls={}",
            peer_urls.join(",")
        ));
    }
    address
}

/// `--data-dir`, or its default, which follows from the name.
pub(super) fn data_dir(given: &Given, warn: &mut Vec<String>) -> PathBuf {
    let name = given.text("name");
    match given.text("data-dir") {
        "" => {
            warn.push(format!("'data-dir' was empty; using default {name}.etcd"));
            PathBuf::from(format!("{name}.etcd"))
        }
        dir => PathBuf::from(dir),
    }
}

/// The stage of `--v2-deprecation` that accepts the loss of keys of the v2 API.
pub(crate) const V2_DROP_DATA: &str = "write-only-drop-data";

/// Whether `--v2-deprecation` has that stage.
pub(super) fn may_drop_v2_keys(given: &Given) -> bool {
    given.text("v2-deprecation").split(',').any(|stage| stage == V2_DROP_DATA)
}

/// The log, the snapshots and the database.
pub(super) fn storage(given: &Given, data_dir: PathBuf) -> Result<Storage> {
    Ok(Storage {
        data_dir,
        wal_dir: Some(given.text("wal-dir")).filter(|d| !d.is_empty()).map(PathBuf::from),
        unsafe_no_fsync: given.bool("unsafe-no-fsync"),
        may_drop_v2_keys: may_drop_v2_keys(given),
        memory_mlock: given.bool("memory-mlock"),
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
        auto_limit: given.bool("auto-limit"),
        prefix_budgets: Budget::parse_list(given.text("prefix-budgets"))
            .map_err(|error| anyhow!("--prefix-budgets: {error}"))?,
        auto_defrag: given.bool("auto-defrag"),
        index_cache_bytes_min: u64::try_from(given.int("index-cache-min-bytes")).ok(),
        backend_batch_interval: Some(or_default(
            given.duration("backend-batch-interval"),
            Duration::ZERO,
        ))
        .filter(|interval| !interval.is_zero()),
        backend_batch_limit: match given.int("backend-batch-limit") {
            0 => 10_000,
            ..0 => 1,
            limit => limit as usize,
        },
        memory_bytes: crate::process_limits::physical_bytes(),
        results_bytes_max: crate::process_limits::response_bytes_max(),
    })
}

/// The limits and intervals for requests.
pub(super) fn requests(given: &Given) -> Result<Requests> {
    Ok(Requests {
        max_txn_ops: positive(given, "max-txn-ops")? as usize,
        max_request_bytes: positive(given, "max-request-bytes")? as usize,
        watch_progress_notify_interval: or_default(
            given.duration("watch-progress-notify-interval"),
            Duration::from_secs(600),
        )
        .max(Duration::from_millis(100)),
        warning_apply_duration: given.duration("warning-apply-duration"),
        auto_withdraw: given.bool("auto-withdraw"),
    })
}

/// Tokens, passwords and client certificates.
pub(super) fn auth(given: &Given, warn: &mut Vec<String>) -> Result<Auth> {
    Ok(Auth {
        auth_token: auth_token(given.text("auth-token"), warn)?,
        auth_token_ttl: match positive(given, "auth-token-ttl")? {
            0 => Duration::from_secs(300),
            seconds => Duration::from_secs(seconds),
        },
        bcrypt_cost: bcrypt_cost(given, warn),
        client_cert_auth: given.bool("client-cert-auth"),
    })
}

/// `--compact-hash-check-time`
pub(super) fn compact_hash_check_time(given: &Given) -> Result<Duration> {
    let time = given.duration("compact-hash-check-time");
    ensure!(
        !time.is_zero(),
        "--compact-hash-check-time must be >0 (set to {})",
        given.text("compact-hash-check-time")
    );
    Ok(time)
}

/// Compactions and periodic checks.
pub(super) fn background(
    given: &Given,
    compact_hash_check_time: Duration,
    warn: &mut Vec<String>,
) -> Result<Background> {
    Ok(Background {
        auto_compaction: auto_compaction(given, warn)?,
        compaction_batch_limit: match given.int("compaction-batch-limit") {
            ..=0 => 1000,
            limit => limit as usize,
        },
        compaction_sleep_interval: or_default(
            given.duration("compaction-sleep-interval"),
            Duration::from_millis(10),
        ),
        corrupt_check_time: given.duration("corrupt-check-time"),
        compact_hash_check_time,
        downgrade_check_time: given.duration("downgrade-check-time"),
    })
}

/// The search for damage, and its repair.
pub(super) fn repair(given: &Given, ports: [&Security; 2]) -> Repair {
    Repair {
        is_enabled: given.bool("auto-repair"),
        scrub_interval: given.duration("scrub-interval"),
        identities: ports.map(|port| port.settings.clone()).into(),
    }
}

/// `--feature-gates`
pub(super) fn features(given: &Given, warn: &mut Vec<String>) -> Result<Features> {
    let gates = feature_gates(given.text("feature-gates"), warn)?;
    ensure!(
        !gates.lease_checkpoint_persist || gates.lease_checkpoint,
        "enabling feature gate LeaseCheckpointPersist requires enabling feature gate LeaseCheckpoint"
    );
    Ok(gates)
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

/// `--feature-gates=Name=bool,…` with etcd 3.7's names.
fn feature_gates(text: &str, warn: &mut Vec<String>) -> Result<Features> {
    let gate = |name: &str| flags::FEATURE_GATES.iter().find(|gate| gate.name == name);
    let mut named = BTreeMap::new();
    for pair in flags::split_list(text) {
        let (name, value) = pair.split_once('=').ok_or_else(|| {
            anyhow!("invalid value {pair:?} for flag --feature-gates: missing bool value, expected Name=true")
        })?;
        let name = name.trim();
        let value = value.trim();
        let on = parse_bool(value).ok_or_else(|| {
            anyhow!(
                "invalid value {pair:?} for flag --feature-gates: {value:?} is not true or false"
            )
        })?;
        ensure!(
            gate(name).is_some() || name == "AllAlpha" || name == "AllBeta",
            "invalid value {pair:?} for flag --feature-gates: unrecognized feature gate: {name}"
        );
        named.insert(name.to_owned(), on);
    }
    // A gate that is named has precedence over `AllAlpha` and `AllBeta`, in any order.
    let is_on = |name: &str| {
        let default = gate(name).expect("a gate of the table").default;
        let group = if default { "AllBeta" } else { "AllAlpha" };
        named.get(name).or(named.get(group)).copied().unwrap_or(default)
    };
    if !is_on("TxnModeWriteWithSharedBuffer") {
        warn.push(
            "feature gate TxnModeWriteWithSharedBuffer=false has no effect: transactions have no read buffer to copy"
                .to_owned(),
        );
    }
    Ok(Features {
        initial_corrupt_check: is_on("InitialCorruptCheck"),
        compact_hash_check: is_on("CompactHashCheck"),
        lease_checkpoint: is_on("LeaseCheckpoint"),
        lease_checkpoint_persist: is_on("LeaseCheckpointPersist"),
        slow_lease_keep_alive: !is_on("FastLeaseKeepAlive"),
        priority_request: is_on("PriorityRequest"),
        set_member_local_addr: is_on("SetMemberLocalAddr"),
        stop_grpc_service_on_defrag: is_on("StopGRPCServiceOnDefrag"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_feature_gate_has_an_effect_or_causes_a_warning() {
        let outcome = |gate: &str, on: bool| {
            let mut warnings = Vec::new();
            let features = feature_gates(&format!("{gate}={on}"), &mut warnings).unwrap();
            (format!("{features:?}"), warnings)
        };
        for gate in flags::FEATURE_GATES.iter().map(|gate| gate.name).chain(["AllAlpha", "AllBeta"])
        {
            assert_ne!(outcome(gate, true), outcome(gate, false), "{gate}");
            assert_eq!(outcome(gate, true).1, [""; 0], "{gate}");
        }
    }

    #[test]
    fn the_local_address_is_the_first_advertised_one_of_the_network() {
        let urls = [
            "http://node1:2380",
            "http://127.0.0.1:2380",
            "http://0.0.0.0:2380",
            "https://[fd00::1]:2380",
            "http://10.0.0.1:2380",
        ]
        .map(str::to_owned);
        let mut warnings = Vec::new();
        assert_eq!(local_address(&urls, &mut warnings), "fd00::1".parse().ok());
        assert_eq!(warnings, [""; 0]);
        assert_eq!(local_address(&urls[..3], &mut warnings), None);
        assert_eq!(warnings.len(), 1);
    }
}
