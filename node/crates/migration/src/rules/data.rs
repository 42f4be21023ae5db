//! Rules for the data: its size against the quota, the disk and the memory, and keys of the v2 API.

use crate::cluster::Cluster;
use crate::finding::{Code, Findings, Method};
use crate::observed::{Disk, Observed, Status, V2};
use crate::version::Version;

/// etcd's default of `--quota-backend-bytes`.
pub(crate) const QUOTA_BYTES_DEFAULT: i64 = 2 << 30;
/// From this part of its quota on, the size of a database is reported.
const QUOTA_PERCENT: u64 = 80;
/// The files of the log with the default settings.
const LOG_BYTES: u64 = 500_000_000;
/// What a member leaves free when it defragments by itself.
const RESERVE_BYTES: u64 = 200_000_000;
/// The memory that docs/start/sizing.md advises in addition to the size of the database.
const MEMORY_BASE_MIB: u64 = 256;
/// Less unused space in a database does not prolong its transfer noticeably.
const UNUSED_BYTES_MIN: u64 = 100_000_000;
/// From this version on, etcd does not start with keys of the v2 API by default.
const WITHOUT_V2_MIN: Version = Version::new(3, 6, 0);

pub(super) fn check(observed: &Observed, cluster: &Cluster, findings: &mut Findings) {
    room(observed, cluster, findings);
    memory(cluster, findings);
    v2(cluster, findings);
}

/// Compares the databases with their quota and with the disk.
pub(super) fn room(observed: &Observed, cluster: &Cluster, findings: &mut Findings) {
    for status in cluster.statuses() {
        size(status, findings);
    }
    match &observed.disk {
        Some(found) => disk(found, cluster, findings),
        None => findings.add(
            Code::DiskUnchecked,
            None,
            "the free disk space was not checked",
            "run the check with --data-dir on each machine that will have the data",
        ),
    }
}

fn size(status: &Status, findings: &mut Findings) {
    let size = status.database_bytes;
    if let Ok(quota @ 1..) = u64::try_from(status.quota_bytes)
        && let percent @ QUOTA_PERCENT.. = size.saturating_mul(100) / quota
    {
        findings.add(
            Code::SpaceLow,
            Some(status.member),
            format!("the database uses {percent}% of its quota of {}", megabytes(quota)),
            "compact and defragment, or raise --quota-backend-bytes, so that no alarm stops the move halfway",
        );
    }
    let unused = size.saturating_sub(status.database_used_bytes);
    if unused >= UNUSED_BYTES_MIN.max(size / 2) {
        findings.add(
            Code::DatabaseFragmented,
            Some(status.member),
            "at least half of the database is unused, and a new member receives the whole file",
            "run `etcdctl defrag` on one member after the other to shorten the move",
        );
    }
}

/// A member that joins or has fallen behind receives a database, and a defragmentation writes one.
fn disk(disk: &Disk, cluster: &Cluster, findings: &mut Findings) {
    let size = cluster.largest_database_bytes().unwrap_or(0);
    let quota = cluster.statuses().map(|status| status.quota_bytes).max();
    let quota = match quota.unwrap_or(0) {
        0 => QUOTA_BYTES_DEFAULT,
        quota => quota,
    };
    let largest = u64::try_from(quota).unwrap_or(0).max(size);
    // Unless a new member joins, the disk has one database already.
    let present = match findings.wanted {
        Some(Method::Join) => 0,
        _ => size,
    };
    let needed = size.saturating_add(LOG_BYTES);
    // The rule of docs/start/sizing.md: two files, each of which may exceed the quota by a quarter.
    let files = largest.saturating_mul(2).saturating_add(largest / 2);
    let advised = files.saturating_add(LOG_BYTES + RESERVE_BYTES) - present;
    let free = format!("{} has {} free", disk.path, megabytes(disk.free_bytes));
    let next_step = format!("provide {} of free space", megabytes(advised));
    if disk.free_bytes < needed {
        let needed = megabytes(needed);
        let message = format!("{free}, but a copy of the database and the log need {needed}");
        findings.add(Code::DiskFull, None, message, next_step);
    } else if disk.free_bytes < advised {
        let message = format!("{free}, too little to defragment a database that fills its quota");
        findings.add(Code::DiskSmall, None, message, next_step);
    }
}

/// Only advice: the limit of a future member, such as that of its container, cannot be seen from here.
fn memory(cluster: &Cluster, findings: &mut Findings) {
    // In MiB, the unit of a container's limit.
    let database = cluster.largest_database_bytes().unwrap_or(0).div_ceil(1 << 20);
    let advised = MEMORY_BASE_MIB + database;
    findings.add(
        Code::MemoryUnchecked,
        None,
        "the memory was not checked; reads wait for the disk if the database does not fit",
        format!(
            "give each member {advised} MiB: {MEMORY_BASE_MIB} plus {database} for the database"
        ),
    );
}

fn v2(cluster: &Cluster, findings: &mut Findings) {
    let shows = |v2: V2| cluster.statuses().any(|status| status.v2 == v2);
    let mut versions = cluster.old_statuses().filter_map(|status| Version::parse(&status.version));
    if shows(V2::HasKeys) {
        findings.add(
            Code::V2Keys,
            None,
            "the cluster has keys of the v2 API, which Quorate does not keep",
            "move their clients to the v3 API, copy what you need from /v2/keys, and delete these keys",
        );
    } else if shows(V2::Served) {
        findings.add(
            Code::V2Served,
            None,
            "the cluster serves the v2 API, which Quorate does not have",
            "make sure that no client uses it, because a write to it stops the members of Quorate",
        );
    } else if cluster.old_statuses().any(|status| {
        let version = Version::parse(&status.version);
        status.v2 == V2::Unknown && version.is_some_and(|version| version < WITHOUT_V2_MIN)
    }) {
        findings.add(
            Code::V2Unknown,
            None,
            "/v2/keys cannot be read, so the cluster may serve the v2 API and have keys of it, which Quorate does not keep",
            "request /v2/keys/ at the --listen-client-http-urls of each member, copy the keys that you need, and delete all",
        );
    } else if versions.any(|version| version < WITHOUT_V2_MIN) {
        findings.add(
            Code::V2Unchecked,
            None,
            "the v2 API is not served, so keys from its earlier use cannot be seen; Quorate does not keep them",
            "if the cluster has ever served it, restart one member with --enable-v2 and check again",
        );
    }
}

fn megabytes(bytes: u64) -> String {
    format!("{} MB", bytes.div_ceil(1_000_000))
}
