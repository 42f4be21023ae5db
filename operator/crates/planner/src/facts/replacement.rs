//! Whether a failed member may be replaced, and the evidence that it will not recover by itself.

use quorum::{Cause, Fault, Step};

use super::{
    Facts, PREPARING_MAX_MS, answer, fault, has_usable_volume, is_damaged, loading_since_ms, pod,
};
use crate::{MemberObject, Pending, Pod, PodPhase, Replace, Volume, VolumePhase};

/// This many released claims are also left by an ordinary scale-down.
const RETRIES_WITHOUT_BACKOFF: usize = 2;

/// With the default of ten minutes, a learner is then replaced every 21 hours.
const DOUBLINGS_MAX: usize = 7;

/// A start that takes this long is evidence against the member. A process that ends sooner is shown as
/// a crash loop; after ten minutes the kubelet restarts it without a delay, and shows none.
const LOADING_MAX_MS: u64 = 600_000;

const HOUR_MS: u64 = 3_600_000;

/// etcd's words for a hash that differs. Members of every version have them in their finding, and in
/// the error that ends their start.
const DIFFERENCE: &str = "found data inconsistency with peers";

/// Whether a failed member may be replaced now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Replacement {
    /// There is no evidence that it has failed.
    No,
    /// Not yet: it has to be unhealthy for longer.
    Later {
        why: Replace,
        in_ms: u64,
    },
    /// The limit of replacements per hour is reached.
    UsedUp {
        why: Replace,
        done: usize,
        in_ms: u64,
    },
    /// The policy allows a replacement only on request.
    NotAllowed {
        why: Replace,
    },
    Now {
        why: Replace,
    },
}

impl<'a> Facts<'a> {
    /// Whether a member may be replaced now. The policy and the limit per hour do not apply to a
    /// failed member whose replacement was requested.
    pub(crate) fn replacement(&self, object: &MemberObject) -> Replacement {
        if self.serves(object) {
            return Replacement::No;
        }
        if object.deletion_requested && self.dead(object) {
            let why = Replace::Asked;
            return Replacement::Now { why };
        }
        let Some(why) = self.evidence(object) else {
            return Replacement::No;
        };
        // A snapshot copies a changed value, so the majority can be wrong.
        if why == Replace::Differs {
            return Replacement::NotAllowed { why };
        }
        // A newer revision may repair it. The stage `repair` applies that first.
        if why == Replace::CrashLoop
            && self.outdated(object)
            && let Some(target) = self.target()
            && self.may_have(object, &target.revision)
            && !self.rejected(&object.name, &target.revision)
        {
            return Replacement::No;
        }
        let Some(after_ms) = self.policy.replace_failed_after_ms else {
            return Replacement::NotAllowed { why };
        };
        // Every eviction has this effect, and waiting cannot bring the data back.
        if self.is_ephemeral() && why == Replace::VolumeLost && self.dead(object) {
            let why = Replace::Ephemeral;
            return Replacement::Now { why };
        }
        if !self.corrupt(object) {
            let Some(for_ms) = self.evident_ms(object) else {
                return Replacement::No;
            };
            if for_ms < after_ms {
                let in_ms = after_ms - for_ms;
                return Replacement::Later { why, in_ms };
            }
        }
        let replaced = &self.observed.recorded.replacements_ms;
        let mut ages: Vec<_> = replaced.iter().map(|then| self.since(*then)).collect();
        ages.retain(|age| *age < HOUR_MS);
        ages.sort_unstable();
        let allowed = self.policy.replacements_per_hour_max as usize;
        if ages.len() >= allowed {
            // When enough replacements will be older than an hour.
            let oldest = allowed.checked_sub(1).and_then(|at| ages.get(at));
            return Replacement::UsedUp {
                why,
                done: ages.len(),
                in_ms: oldest.map_or(HOUR_MS, |age| HOUR_MS - age),
            };
        }
        Replacement::Now { why }
    }

    /// There has been evidence against the member for long enough. The policy may forbid to replace
    /// a voter for it; a learner can always be removed.
    pub(crate) fn lost_for_good(&self, object: &MemberObject) -> Option<Replace> {
        let why = self.evidence(object)?;
        let replace_after_ms =
            self.policy.replace_failed_after_ms.unwrap_or(self.policy.operation_timeout_ms);
        let at_once = self.corrupt(object) || why == Replace::VolumeLost;
        let factor = match why {
            Replace::CrashLoop | Replace::NotPrepared | Replace::DiskFails => {
                self.backoff_factor(object)
            }
            _ => 1,
        };
        let waited = self.evident_ms(object) >= Some(replace_after_ms.saturating_mul(factor));
        (!self.serves(object) && (at_once || waited)).then_some(why)
    }

    /// The reason if a voter has been lost for as long as a failed one gets, whatever its node did before.
    pub(crate) fn has_failed_for_long(&self, object: &MemberObject) -> Option<Replace> {
        let after_ms = self.policy.replace_failed_after_ms?;
        let why = self.evidence(object).filter(|why| *why != Replace::DiskFails)?;
        (self.evident_ms(object)? >= after_ms).then_some(why)
    }

    /// A new member that does not run is tied to a node that accepts no Pods.
    pub(crate) fn is_stuck_on_leaving_node(&self, object: &MemberObject) -> bool {
        let runs = pod(object).is_some_and(|pod| matches!(pod.phase, PodPhase::Running { .. }));
        let after_ms =
            self.policy.min_healthy_ms.max(1000).saturating_mul(self.backoff_factor(object));
        object.leaving_node.is_some() && !runs && self.evident_ms(object) >= Some(after_ms)
    }

    /// Each learner that cannot start leaves a retained claim, and the next one usually fails for the
    /// same cause. So the time doubles with each further claim in a row before this member.
    fn backoff_factor(&self, object: &MemberObject) -> u64 {
        let is_released = |number: &u64| {
            let mut kept = self.observed.kept_volumes.iter().flatten();
            kept.any(|volume| volume.number == *number && volume.released)
        };
        let in_a_row = (0..object.number).rev().take_while(is_released).count();
        1 << in_a_row.saturating_sub(RETRIES_WITHOUT_BACKOFF).min(DOUBLINGS_MAX)
    }

    /// Whether its hash has differed from that of the others since it was last healthy. The fact
    /// outlasts its evidence, which a new Pod or another cause of its exit hides.
    pub(crate) fn data_differs(&self, object: &MemberObject) -> bool {
        let problem = pod(object).and_then(|pod| pod.problem.as_ref());
        let ends_with_difference = problem.is_some_and(|problem| problem.contains(DIFFERENCE));
        // Damage that the member has found itself explains the alarm.
        let is_accused = self.corrupt(object) && !is_damaged(object);
        let is_shown = is_accused || reports_difference(object) || ends_with_difference;
        (object.data_differs || is_shown) && !self.healthy(object)
    }

    /// It may have the only right copy of the data, and no user has requested its removal.
    pub(crate) fn is_disputed(&self, object: &MemberObject) -> bool {
        self.replacement(object) == Replacement::NotAllowed { why: Replace::Differs }
    }

    /// Evidence that an unhealthy member will not recover by itself.
    fn evidence(&self, object: &MemberObject) -> Option<Replace> {
        // A user may be working on its node or its volume.
        if self.is_stopped(object) {
            return None;
        }
        // Without the alarm writes go on, so a damaged member gets time to repair itself.
        let differs = self.data_differs(object);
        if is_damaged(object) && !differs {
            return Some(Replace::Corrupt);
        }
        let started = self.member_of(object).is_some_and(|member| !member.name.is_empty());
        match &object.volume {
            Volume::Absent if started => return Some(Replace::VolumeLost),
            Volume::Present(volume) => match volume.phase {
                VolumePhase::Lost => return Some(Replace::VolumeLost),
                VolumePhase::Terminating if started => return Some(Replace::VolumeLost),
                _ if differs => {}
                VolumePhase::Stranded | VolumePhase::NoNodeNow => return Some(Replace::NodeGone),
                _ => {}
            },
            Volume::Unknown | Volume::Absent => {}
        }
        if differs {
            return Some(Replace::Differs);
        }
        match &object.pod {
            Pod::Present(pod) if pod.node_silent => Some(Replace::NodeSilent),
            // If the quorum needs its vote, as when all disks are full, a user has to act.
            Pod::Present(_) if has_failed_disk(object) && self.may_remove(object) => {
                Some(Replace::DiskFails)
            }
            Pod::Present(pod) => match pod.phase {
                PodPhase::CrashLooping { .. } => Some(Replace::CrashLoop),
                // A new member may be receiving its first data.
                PodPhase::Running { .. } if started && self.start_hangs(object) => {
                    Some(Replace::StartHangs)
                }
                PodPhase::Pending(Pending::Preparing { since_ms })
                    if self.since(since_ms) >= PREPARING_MAX_MS =>
                {
                    Some(Replace::NotPrepared)
                }
                _ => None,
            },
            Pod::Absent | Pod::Unknown => None,
        }
    }

    /// `quorum` allows its removal.
    pub(crate) fn may_remove(&self, object: &MemberObject) -> bool {
        let member = self.member_of(object);
        member.is_some_and(|member| self.check_step(Step::Remove(member.id)).allowed())
    }

    pub(super) fn start_hangs(&self, object: &MemberObject) -> bool {
        loading_since_ms(object).is_some_and(|since_ms| self.since(since_ms) >= LOADING_MAX_MS)
    }

    /// Since when a member has been unhealthy while the others had a quorum. Once that has begun, an
    /// outage or a failed poll does not start it again. A member that has failed only with the others,
    /// or was hibernated, has its time from the return of the quorum.
    pub(crate) fn failed_since_ms(&self, object: &MemberObject) -> Option<u64> {
        let hibernates = self.target().is_some_and(|target| target.replicas == 0);
        if hibernates || self.is_stopped(object) {
            return None;
        }
        let now_ms = self.observed.now_ms;
        let unhealthy_since_ms = now_ms.saturating_sub(self.unhealthy_ms(object)?);
        let quorum_since_ms = self.observed.quorum_since_ms.unwrap_or(now_ms);
        let began_ms = match object.failed_since_ms {
            Some(since_ms) => since_ms,
            // It has just been started after a stop, which does not count either.
            None if object.pod == Pod::Absent
                && self.membership.is_some()
                && has_usable_volume(object) =>
            {
                now_ms
            }
            None => self.membership.map(|_| quorum_since_ms)?,
        };
        Some(began_ms.max(unhealthy_since_ms))
    }

    /// For how long there has been evidence against a member. The time starts again when its Pod is
    /// scheduled to another node.
    pub(crate) fn evident_ms(&self, object: &MemberObject) -> Option<u64> {
        let unhealthy = self.since(self.failed_since_ms(object)?);
        Some(match pod(object).map(|pod| pod.phase) {
            Some(PodPhase::Pending(Pending::Preparing { since_ms })) => {
                unhealthy.min(self.since(since_ms))
            }
            _ => unhealthy,
        })
    }
}

/// A slow disk is no evidence: the load may be the cause, and a successor would have it too.
fn has_failed_disk(object: &MemberObject) -> bool {
    matches!(fault(object), Some(Fault::Reported(Cause::DiskHangs | Cause::DiskFails)))
}

/// It reports that its hash differs from that of a majority.
pub(super) fn reports_difference(object: &MemberObject) -> bool {
    let mut errors = answer(object).into_iter().flat_map(|answer| &answer.errors);
    // Members of 0.2.0 report it as `Damaged`, so that only the text shows it.
    errors.any(|error| error.cause == Cause::Diverged || error.text.contains(DIFFERENCE))
}
