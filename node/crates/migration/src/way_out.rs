//! The way out: whether and how a cluster with Quorate members can move to etcd.
//!
//! The methods are those of the way in. [`assess`] serves `quorate migrate check`; the operator,
//! which observes its members itself, uses the two rules for the quota and [`EtcdFlags`].

use quorum::MemberId;

use crate::cluster::Member;
use crate::etcd_flags::EtcdFlags;
use crate::finding::{Findings, Method};
use crate::observed::Observed;
use crate::rules::way_out::flags_for;
pub use crate::rules::way_out::{file_over_quota, quota_too_low};
use crate::version::Target;
use crate::{Report, Verdict, procedure, rules};

/// The result of [`assess`].
#[derive(Clone, Debug)]
pub struct WayOut {
    pub target: Target,
    /// [`Verdict::Moved`] means here that every member runs etcd.
    pub report: Report,
    /// For each member that runs Quorate.
    pub flags: Vec<(MemberId, EtcdFlags)>,
}

/// Applies the rules, for one method or for both.
pub fn assess(observed: &Observed, wanted: Option<Method>, target: Target) -> WayOut {
    let mut findings = Findings::of(wanted);
    let runs_etcd = |member: &Member| member.status.is_some() && !member.runs_quorate();
    let cluster = match rules::identify(observed, &mut findings) {
        Some(cluster) if !cluster.members.iter().all(runs_etcd) => cluster,
        cluster => {
            let report = Report::without_rules(cluster, findings);
            return WayOut { target, report, flags: Vec::new() };
        }
    };
    rules::apply_way_out(observed, &cluster, target, &mut findings);
    let own = cluster.statuses().filter(|status| status.is_quorate);
    let flags = own.map(|status| (status.member, flags_for(status, target.series))).collect();
    let mut report = Report::of(cluster, findings);
    if let (Verdict::Ready(method), Some(cluster)) = (report.verdict, &report.cluster) {
        report.procedure = procedure::steps_out(method, cluster, target);
    }
    WayOut { target, report, flags }
}
