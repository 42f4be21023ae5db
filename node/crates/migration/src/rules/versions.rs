//! Rules for the versions of the members and of the cluster.

use std::collections::BTreeSet;

use crate::cluster::Cluster;
use crate::differences;
use crate::finding::{Code, Findings};
use crate::observed::{Observed, Status};
use crate::version::Version;

/// An older member crashes at the log entry with which a Quorate member publishes itself.
const PEER_MIN: Version = Version::new(3, 5, 0);
/// The oldest version that is tested next to Quorate.
const TESTED_MIN: Version = Version::new(3, 5, 16);
/// From this version on, etcd repairs the promotions and removals that its database has missed.
const REPAIRING_MIN: Version = Version::new(3, 5, 26);
/// The series that Quorate implements.
pub(super) const SERIES_MAX: Version = Version::new(3, 7, 0);

pub(super) fn check(observed: &Observed, cluster: &Cluster, findings: &mut Findings) {
    for status in cluster.statuses().filter(|status| status.lacks_metrics) {
        findings.add(
            Code::MetricsUnread,
            Some(status.member),
            "the endpoint returns no metrics of the member, so its connections to its peers are unknown, and the quota of etcd 3.5",
            "if it is a load balancer, add an endpoint of the member; otherwise read /metrics at its HTTP port",
        );
    }
    for status in cluster.old_statuses() {
        of_member(status, findings);
        if status.is_program_unknown {
            findings.add(
                Code::ProgramUnknown,
                Some(status.member),
                "neither the metrics of the member nor /version of its peer port can be read, so it is taken for etcd",
                "with TLS between the peers, pass --peer-cert-file and --peer-key-file; if it runs Quorate already, confirm that it has --hold-cluster-version",
            );
        }
    }
    // Quorate reports 3.7, so such a member is no evidence of an unfinished upgrade.
    let may_be_quorate = |status: &Status| {
        let version = Version::parse(&status.version);
        status.is_program_unknown && version.is_some_and(|version| version.series() == SERIES_MAX)
    };
    let versions = cluster.old_statuses().filter(|status| !may_be_quorate(status));
    let versions = versions.filter_map(|status| Version::parse(&status.version));
    let series: BTreeSet<Version> = versions.map(Version::series).collect();
    if series.len() > 1 {
        let series: Vec<String> = series.iter().map(|version| version.major_minor()).collect();
        findings.add(
            Code::VersionsDiffer,
            None,
            format!("the members run etcd {}", series.join(" and ")),
            "finish or undo the upgrade of etcd first, so that there is one version to go back to",
        );
    }
    if let Some(version) = cluster.version.filter(|version| *version < PEER_MIN)
        && !findings.has(Code::VersionTooOld)
    {
        findings.add(
            Code::ClusterVersionLow,
            None,
            format!("the cluster version is {}, expected 3.5 or newer", version.major_minor()),
            "it rises a few seconds after all members run 3.5 or newer; start or upgrade the members that do not answer",
        );
    }
    if cluster.statuses().any(|status| status.is_downgrading)
        || observed.peers.iter().any(|peer| peer.is_downgrading)
    {
        findings.add(
            Code::DowngradeEnabled,
            None,
            "a downgrade is enabled",
            "finish it, or run `etcdctl downgrade cancel`",
        );
    }
    if cluster.old_statuses().next().is_some() {
        for status in cluster.statuses().filter(|status| status.is_quorate) {
            of_moved(status, cluster, findings);
        }
    }
}

fn of_moved(status: &Status, cluster: &Cluster, findings: &mut Findings) {
    findings.add(
        Code::PartlyMoved,
        Some(status.member),
        "Quorate runs here already",
        "continue with the members that run etcd",
    );
    let can_rise = |version: &Version| (PEER_MIN..SERIES_MAX).contains(version);
    if let Some(version) = cluster.version.filter(can_rise).map(Version::major_minor)
        && !status.holds_version
    {
        findings.add(
            Code::HoldMissing,
            Some(status.member),
            format!("the member does not hold the cluster version; if none does, the way back to etcd {version} closes with the last old member"),
            format!("restart it with --hold-cluster-version={version}"),
        );
    }
}

fn of_member(status: &Status, findings: &mut Findings) {
    let member = Some(status.member);
    let Some(version) = Version::parse(&status.version) else {
        return findings.add(
            Code::VersionUnsupported,
            member,
            format!("{:?} is not a version of etcd", status.version),
            "check that the endpoint is a member of etcd, not a proxy or another store",
        );
    };
    if let Some((code, message, next_step)) = of_release(version) {
        findings.add(code, member, message, next_step);
    }
}

/// For the release of etcd that a way out leads to, which is of a series that Quorate implements.
pub(super) fn of_target(release: Version, findings: &mut Findings) {
    if let Some((code, message, _)) = of_release(release) {
        let advised = differences::advised(REPAIRING_MIN);
        findings.add(code, None, message, format!("use etcd {advised} or newer"));
    }
}

/// The code, the message, and the next step for a member that runs this release.
fn of_release(version: Version) -> Option<(Code, String, String)> {
    let advised = differences::advised(REPAIRING_MIN);
    let upgrade = format!("upgrade one member after the other to etcd {advised} or newer");
    Some(match version {
        _ if version < PEER_MIN => (
            Code::VersionTooOld,
            format!("etcd {version} cannot run in one cluster with Quorate"),
            format!(
                "{upgrade}, one minor version at a time; or, from 3.4, use `quorate migrate mirror`; or stop the clients, save a snapshot and restore it for Quorate"
            ),
        ),
        _ if version < TESTED_MIN => (
            Code::VersionUnsupported,
            format!(
                "etcd {version} is older than {TESTED_MIN}, the oldest that is tested next to Quorate"
            ),
            upgrade,
        ),
        _ if version < REPAIRING_MIN => (
            Code::VersionLacksFixes,
            format!(
                "the database of etcd {version} can have missed promotions and removals of members; Quorate corrects its own copy, but the old members do not"
            ),
            format!("{upgrade} first"),
        ),
        _ if version.series() > SERIES_MAX => (
            Code::VersionUnsupported,
            format!(
                "etcd {version} is newer than {}, which Quorate implements",
                SERIES_MAX.major_minor()
            ),
            format!(
                "use a newer Quorate, or downgrade the cluster to {0}: if it has a higher cluster version, run `etcdctl downgrade enable {0}` and wait for that storage version; then start etcd {0} on each member",
                SERIES_MAX.major_minor()
            ),
        ),
        _ => return None,
    })
}
