//! Which revision a member may get: one that works on other members, or that no member has tried.

use quorum::Role;

use super::{Facts, answer, broken, has_usable_volume, pod, unready_sidecar};
use crate::{Action, Broken, FailedAction, MemberObject, OperationKind, Pod, PodPhase};

/// After hibernation one member tries a newer revision first. The others wait for it this long,
/// then start with the revision that they had, and are restarted later.
const WAKING_TRIAL_MS: u64 = 120_000;

/// Whether a revision works on the other members that have it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trial {
    Untried,
    Works,
    /// A member is starting with it.
    Starting,
    /// A member cannot start with it, and no member runs with it.
    Fails,
    /// See [`Facts::is_withheld`].
    Withheld,
}

impl<'a> Facts<'a> {
    /// Its Pod does not have the target's revision.
    pub(crate) fn outdated(&self, object: &MemberObject) -> bool {
        let (Some(pod), Some(target)) = (pod(object), self.target()) else {
            return false;
        };
        pod.revision != target.revision
    }

    /// Whether a member may get this revision. If another member cannot start with it, this one
    /// keeps its revision and waits for a newer one: it would fail too, for longer than its own
    /// problem lasts.
    pub(crate) fn may_have(&self, object: &MemberObject, revision: &str) -> bool {
        matches!(self.trial(object, revision), Trial::Untried | Trial::Works)
    }

    /// Whether the target's revision is kept from a member that does not have it yet: the spec has
    /// another one by now, the member has run a newer version, or the rollout waits for its approval.
    pub(crate) fn is_withheld(&self, name: &str, revision: &str) -> bool {
        let Some(target) = self.target().filter(|target| target.revision == revision) else {
            return false;
        };
        let object = self.object(name);
        if object.is_some_and(|object| object.revision == revision) {
            return false;
        }
        self.observed.desired.revision != revision
            || object.is_some_and(|object| object.last_version > Some(target.version))
            || !self.unapproved_members().is_empty()
                && !object.is_some_and(|object| self.ends_outage(object))
    }

    /// There is no quorum, and another revision may be what lets this member start.
    fn ends_outage(&self, object: &MemberObject) -> bool {
        let (_, answering, needed) = self.last_count();
        let how = pod(object).and_then(broken);
        self.membership.is_none()
            && answering < needed
            && how.is_some_and(|how| !matches!(how, Broken::Volume | Broken::VolumeNode))
    }

    /// The members that have the target's revision, if the others get it only after an approval. The
    /// return to the revision that all members had needs none.
    pub(crate) fn unapproved_members(&self) -> Vec<&'a MemberObject> {
        let desired = &self.observed.desired;
        let Some(target) = self.target() else {
            return Vec::new();
        };
        let halts = desired.halts_after_first
            && self.current_revision() != Some(&target.revision)
            && desired.approved_revision.as_ref() != Some(&target.revision)
            && self.moving().is_none();
        // The successor of the first member takes its part.
        let leaving = self.operation().and_then(|operation| operation.kind.leaving());
        let has_it = |object: &&MemberObject| {
            halts && object.revision == target.revision && Some(object.name.as_str()) != leaving
        };
        self.objects.iter().copied().filter(has_it).collect()
    }

    /// The last revision that all members had.
    pub(crate) fn current_revision(&self) -> Option<&'a String> {
        let first = self.objects.first().map(|object| &object.revision);
        let common =
            first.filter(|first| self.objects.iter().all(|other| other.revision == **first));
        common.or(self.observed.recorded.current_revision.as_ref())
    }

    pub(crate) fn trial(&self, object: &MemberObject, revision: &str) -> Trial {
        self.trial_for(&object.name, revision)
    }

    /// The same for a member that may have no object yet.
    pub(crate) fn trial_for(&self, name: &str, revision: &str) -> Trial {
        if self.is_withheld(name, revision) {
            return Trial::Withheld;
        }
        let is_voter = self.object(name).is_some_and(|object| self.votes(object));
        let mut found = Trial::Untried;
        for other in &self.objects {
            if other.name == name {
                continue;
            }
            let trial = match &other.pod {
                // It will be created again with this revision.
                Pod::Present(pod)
                    if pod.phase == PodPhase::Terminating
                        && !pod.node_silent
                        && other.revision == revision
                        && pod.revision != revision =>
                {
                    Trial::Starting
                }
                Pod::Present(pod) if pod.revision != revision || pod.node_silent => continue,
                Pod::Present(_) if self.runs(other) => return Trial::Works,
                Pod::Present(pod) if broken(pod).is_some() => Trial::Fails,
                Pod::Present(_) => Trial::Starting,
                // It will be created with this revision.
                Pod::Absent
                    if other.revision == revision
                        && has_usable_volume(other)
                        && !self.is_stopped(other)
                        && !self.rejected(&other.name, revision) =>
                {
                    Trial::Starting
                }
                Pod::Absent | Pod::Unknown => continue,
            };
            // A joining member may fail for other reasons: there is no quorum, or the membership
            // has changed.
            // A voter on a leaving node starts with no revision, which must not hold up its successor.
            let is_evidence = self.votes(other) && (other.leaving_node.is_none() || is_voter);
            if is_evidence && found != Trial::Fails {
                found = trial;
            }
        }
        found
    }

    /// Whether a new member should avoid this revision. On ephemeral volumes, every eviction creates
    /// a member. Until the revision works on one, only a member whose predecessor still votes tries it.
    pub(crate) fn is_too_new(&self, revision: &str) -> bool {
        let works = self.objects.iter().any(|other| {
            self.runs(other) && pod(other).is_some_and(|pod| pod.revision == revision)
        });
        let old = self.operation().and_then(|operation| self.object(operation.kind.leaving()?));
        self.is_ephemeral() && !works && !old.is_some_and(|old| self.votes(old))
    }

    /// The member crashes repeatedly with a revision that works on others, so the cause may be its
    /// volume, and a failure would not show whether a newer revision works. Another voter that is
    /// about to start can try it instead.
    pub(crate) fn is_unsuitable_for_trial(&self, object: &MemberObject) -> bool {
        let Some(pod) = pod(object) else {
            return false;
        };
        let starts = |other: &&&MemberObject| {
            let comes_up = match &other.pod {
                Pod::Present(pod) => !pod.node_silent && broken(pod).is_none(),
                Pod::Absent => has_usable_volume(other),
                Pod::Unknown => false,
            };
            other.name != object.name && self.votes(other) && comes_up && !self.runs(other)
        };
        matches!(pod.phase, PodPhase::CrashLooping { .. })
            && self.trial(object, &pod.revision) == Trial::Works
            && self.objects.iter().filter(starts).count() > 0
    }

    /// The cluster wakes from hibernation, and the others still wait while one member tries a newer
    /// revision.
    pub(crate) fn tries_revision_first(&self) -> bool {
        self.operation().is_some_and(|operation| {
            operation.kind == OperationKind::Wake
                && self.since(operation.started_ms) < WAKING_TRIAL_MS
        })
    }

    /// A revision that other members run with, that was not rejected for this member, and whose
    /// version is not older than one that this member has run.
    pub(crate) fn other_revision(&self, name: &str, but: &str) -> Option<&'a str> {
        let ran = self.object(name).and_then(|object| object.last_version);
        self.objects.iter().copied().find_map(|other| {
            let pod = pod(other)?;
            let answer = answer(other)?;
            let fits = self.runs(other)
                && pod.revision != but
                && answer.version >= ran
                && !self.rejected(name, &pod.revision);
            fits.then_some(pod.revision.as_str())
        })
    }

    /// The API server has rejected this member's Pod with this revision.
    pub(crate) fn rejected(&self, name: &str, revision: &str) -> bool {
        let mut failed = self.observed.failed.iter();
        failed.any(|failed| {
            failed.rejected
                && match &failed.action {
                    Action::EnsurePod { name: of, revision: with, .. }
                    | Action::EnsureMemberObject { name: of, revision: with, .. } => {
                        of == name && with == revision
                    }
                    _ => false,
                }
        })
    }

    /// The earlier failure of this action, if it has not succeeded since.
    pub(crate) fn failed(&self, action: &Action) -> Option<&'a FailedAction> {
        let mut failed = self.observed.failed.iter();
        failed.find(|failed| action.repeats(&failed.action))
    }

    /// It is healthy and its sidecars are ready, or without a quorum it answers.
    fn runs(&self, object: &MemberObject) -> bool {
        match self.membership {
            Some(_) => self.serves(object) && unready_sidecar(object).is_none(),
            None => answer(object).is_some(),
        }
    }

    /// Its current role, or without a membership the last known one, is voter.
    pub(super) fn votes(&self, object: &MemberObject) -> bool {
        match self.membership {
            Some(_) => self.role(object) == Some(Role::Voter),
            None => object.last_role == Some(Role::Voter),
        }
    }
}
