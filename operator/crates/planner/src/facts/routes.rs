//! Whether a Service of a migration can move to a side.
//!
//! The health of a side does not decide this: the selector that a Service gets may select other
//! Pods than those of the side's members, or none.

use quorum::Role;

use super::{Facts, is_unready, pod};
use crate::{ClusterMember, Migration, PodPhase, SelectedPod, Service, Side, Unidentified};

/// What a Service would select on one side.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// A ready voter, and no Pod that must not get clients.
    Open,
    /// A learner, which serves no clients, or no voter yet.
    Early,
    /// Members, but none of them is a ready voter.
    Unready,
    /// Only a user can resolve this; contains what to do.
    Blocked(String),
}

impl<'a> Facts<'a> {
    /// What the Service would select with the selector of this side.
    pub(crate) fn route(&self, migration: &Migration, service: &Service, to: Side) -> Route {
        match to {
            Side::Own => self.route_to_own(),
            Side::Etcd => {
                // The way back to the source stays open while one of its members hangs.
                let is_way_back = migration.to == Side::Own;
                self.route_to_etcd(migration, service, is_way_back)
            }
        }
    }

    fn route_to_own(&self) -> Route {
        let mut serving = self.voter_objects().filter(|voter| self.healthy(voter));
        let has_endpoint = serving.any(|voter| {
            let runs = |phase| matches!(phase, PodPhase::Running { .. });
            !is_unready(voter)
                && pod(voter)
                    .is_some_and(|pod| runs(pod.phase) && pod.labelled && pod.labelled_voter)
        });
        if has_endpoint {
            Route::Open
        } else if self.side_voters(Side::Own).is_empty() {
            Route::Early
        } else {
            Route::Unready
        }
    }

    pub(super) fn route_to_etcd(
        &self,
        migration: &Migration,
        service: &Service,
        tolerates_silence: bool,
    ) -> Route {
        let pods = match &service.etcd_pods {
            Ok(pods) => pods,
            Err(why) => return Route::Blocked(why.clone()),
        };
        let blocked = |problem: &str| {
            Route::Blocked(format!(
                "the selector {} of the Service {} {problem}; let it select the Pods of etcd and no \
                 others, or remove the Service from spec.migration.services and route it yourself",
                service.etcd_selector, service.name
            ))
        };
        for pod in pods.iter().filter(|pod| pod.is_ready && self.member_in(pod).is_none()) {
            let problem = match &pod.answers_as {
                Ok(_) => " of another cluster".to_owned(),
                Err(Unidentified::Refused(why)) => {
                    format!(", which fails the authentication as a member of etcd ({why})")
                }
                Err(Unidentified::Silent(_)) if tolerates_silence => continue,
                Err(Unidentified::Silent(why)) => {
                    format!(", which is ready but does not answer as a member of etcd ({why})")
                }
            };
            return blocked(&format!("selects the Pod {}{problem}", pod.name));
        }
        let members = pods.iter().filter_map(|pod| Some((pod.is_ready, self.member_in(pod)?)));
        let members = members.filter(|(_, member)| self.side_of(member) != Some(Side::Own));
        let (ready, unready): (Vec<_>, Vec<_>) = members.partition(|(is_ready, _)| *is_ready);
        if ready.is_empty() && unready.is_empty() {
            let error = pods.iter().find_map(|pod| {
                let (Unidentified::Refused(why) | Unidentified::Silent(why)) =
                    pod.answers_as.as_ref().err()?;
                Some(format!(" ({}: {why})", pod.name))
            });
            let error = error.unwrap_or_default();
            return blocked(&format!("selects no Pod that answers as a member of etcd{error}"));
        }
        let is_learner = |(_, member): &(bool, &ClusterMember)| member.role == Role::Learner;
        if ready.iter().any(is_learner) || ready.is_empty() && unready.iter().all(is_learner) {
            return Route::Early;
        }
        // A dry run does not wait until the members count as healthy.
        let serves = |member| self.is_healthy(member) || !migration.has_begun();
        if ready.iter().any(|(_, member)| serves(member)) { Route::Open } else { Route::Unready }
    }

    fn member_in(&self, pod: &SelectedPod) -> Option<&'a ClusterMember> {
        let (cluster_id, id) = *pod.answers_as.as_ref().ok()?;
        let membership =
            self.membership.filter(|membership| membership.cluster_id == cluster_id)?;
        membership.members.iter().find(|member| member.id == id)
    }
}
