//! The rules of a migration: whether and how a running etcd cluster can move to Quorate.
//!
//! ```text
//!   Observed ─▶ Cluster ─▶ rules ─▶ findings ─▶ Verdict, methods, procedure
//!    (data)   (one entry            (a severity, a code,
//!             for each member)       and the next step)
//! ```
//!
//! [`way_out`] has the other direction.
//!
//! There are two [methods](Method). A finding concerns one of them or both, and a method is possible
//! if no [blocker](Severity::Blocker) concerns it. What could not be observed is a finding too.
//!
//! [`assess`] is a pure function. `quorate migrate check` collects its input, also in the Pod that
//! the operator starts before a migration. [`agreement`] compares the data of the members during one.
//!
//! Messages contain text from the cluster as it is; the caller escapes it.
#![forbid(unsafe_code)]

pub mod agreement;
mod cause;
mod client_ports;
mod cluster;
mod differences;
mod etcd_flags;
mod finding;
mod observed;
mod procedure;
mod rules;
#[cfg(test)]
mod tests;
mod version;
pub mod way_out;

pub use cause::Cause;
pub use client_ports::{ClientPort, NewClientPort, PortTls, Trust};
pub use cluster::{Cluster, Member};
pub use etcd_flags::{EtcdFlags, Settings};
pub use finding::{Code, Finding, Method, Severity};
pub use observed::{
    Access, Alarm, Disk, Endpoint, Failure, Flags, Listed, Login, NewCertificate, NewMember,
    Observed, OwnSettings, Peer, PeerReply, PeerVersion, Rejection, Status, Token, V2,
};
pub use quorum::MemberId;
pub use rules::ports_of;
pub use version::{Target, Version};

use finding::Findings;

/// Whether the cluster can move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// At least one method is possible; this one is recommended.
    Ready(Method),
    /// Every member runs Quorate already, so no rule is applied.
    Moved,
    /// Each method has a blocker.
    NotYet,
    /// A member is too old to run next to Quorate, so a move needs an outage or an upgrade.
    SnapshotOnly,
    /// The cluster could not be examined.
    Unknown,
}

impl Verdict {
    /// A stable identifier for programs.
    pub fn as_str(self) -> &'static str {
        match self {
            Verdict::Ready(_) => "ready",
            Verdict::Moved => "moved",
            Verdict::NotYet => "not_yet",
            Verdict::SnapshotOnly => "snapshot_only",
            Verdict::Unknown => "unknown",
        }
    }
}

/// The result of [`assess`].
#[derive(Clone, Debug)]
pub struct Report {
    pub verdict: Verdict,
    /// `None` if the verdict is [`Verdict::Unknown`].
    pub cluster: Option<Cluster>,
    /// The methods that were assessed, and whether each is possible.
    pub methods: Vec<(Method, bool)>,
    /// The most severe first.
    pub findings: Vec<Finding>,
    /// The steps of the recommended method; empty unless the verdict is [`Verdict::Ready`].
    pub procedure: Vec<String>,
}

/// Applies the rules, for one method or for both.
pub fn assess(observed: &Observed, wanted: Option<Method>) -> Report {
    let mut findings = Findings::of(wanted);
    let cluster = match rules::identify(observed, &mut findings) {
        Some(cluster) if !cluster.members.iter().all(Member::runs_quorate) => cluster,
        cluster => return Report::without_rules(cluster, findings),
    };
    rules::apply(observed, &cluster, &mut findings);
    let mut report = Report::of(cluster, findings);
    if let (Verdict::Ready(method), Some(cluster)) = (report.verdict, &report.cluster) {
        report.procedure = procedure::steps_in(method, cluster);
    }
    report
}

impl Report {
    /// For a cluster that has moved, or that could not be examined.
    fn without_rules(cluster: Option<Cluster>, findings: Findings) -> Report {
        Report {
            verdict: cluster.as_ref().map_or(Verdict::Unknown, |_| Verdict::Moved),
            cluster,
            methods: Vec::new(),
            findings: findings.sorted(),
            procedure: Vec::new(),
        }
    }

    /// The verdict of these findings, without a procedure.
    fn of(cluster: Cluster, findings: Findings) -> Report {
        let wanted = findings.wanted;
        let findings = findings.sorted();
        let methods = wanted.map_or(vec![Method::InPlace, Method::Join], |method| vec![method]);
        let methods: Vec<(Method, bool)> = methods
            .into_iter()
            .map(|method| (method, !findings.iter().any(|finding| finding.blocks(method))))
            .collect();
        let verdict = verdict(&cluster, &methods, &findings);
        Report { verdict, cluster: Some(cluster), methods, findings, procedure: Vec::new() }
    }
}

fn verdict(cluster: &Cluster, methods: &[(Method, bool)], findings: &[Finding]) -> Verdict {
    if findings.iter().any(|finding| finding.code == Code::VersionTooOld) {
        return Verdict::SnapshotOnly;
    }
    // An exchange needs no new machines, but it must not cost the quorum if a join is possible.
    let preferred = if cluster.tolerates_a_restart() {
        [Method::InPlace, Method::Join]
    } else {
        [Method::Join, Method::InPlace]
    };
    let mut preferred = preferred.into_iter();
    let possible = preferred.find(|method| methods.contains(&(*method, true)));
    possible.map_or(Verdict::NotYet, Verdict::Ready)
}
