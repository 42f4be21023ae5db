//! A small model of Kubernetes, the members and their raft configuration. [`World`] is the actual
//! state, and [`World::observe`] returns what an operator can observe. An action that would cost
//! data or the quorum is an error here, independently of the planner and its check.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

use planner::{
    Action, Alarm, AlarmKind, Answer, Budget, ClusterId, ClusterMember, DesiredState, Expansion,
    FailedAction, Growth, KeptPod, KeptVolume, LeavingNode, MemberId, MemberObject, Membership,
    Observed, OperationKind, Origin, Pending, Place, Pod, PodFacts, PodPhase, Policy, Probe,
    Recorded, Remedy, RestartOf, Retention, Role, Start, Stop, Storage, Version, Volume,
    VolumeFacts, VolumePhase, VolumeSize,
};

use crate::migration::{ETCD, Moving};

pub(crate) const MINUTE: u64 = 60_000;
pub(crate) const HOUR: u64 = 60 * MINUTE;
/// The model starts on its second day, so that times can lie in the past.
pub(crate) const START_MS: u64 = 24 * HOUR;
pub(crate) const COMMITTED: u64 = 10_000;
const QUOTA: u64 = 1000;
const VOLUME_BYTES: u64 = 4_000_000_000;

#[derive(Clone, Debug)]
pub(crate) struct World {
    pub now: u64,
    pub desired: DesiredState,
    pub policy: Policy,
    pub recorded: Recorded,
    pub members: BTreeMap<u64, Member>,
    pub kept: BTreeMap<u64, RetainedClaim>,
    /// Pods without a member object. Their processes are modelled once they have one.
    pub kept_pods: BTreeSet<u64>,
    pub origin: Origin,
    /// The raft configuration; empty before the cluster is bootstrapped.
    pub config: BTreeMap<u64, Peer>,
    pub leader: Option<u64>,
    /// Since when the operator has observed a quorum.
    pub quorum_since: Option<u64>,
    pub cluster_id: ClusterId,
    pub alarms: BTreeSet<(u64, AlarmKind)>,
    pub store_revision: i64,
    pub compacted: i64,
    pub budget: Option<u32>,
    pub learners_max: u32,
    /// Revisions whose Pods cannot start.
    pub bad_revisions: BTreeMap<String, Pending>,
    /// Revisions with a sidecar that does not become ready.
    pub bad_sidecars: BTreeSet<String>,
    /// Revisions whose Pods have a readiness gate that stays false.
    pub bad_gates: BTreeSet<String>,
    /// Revisions whose members run, but have no connection to their peers.
    pub isolated: BTreeSet<String>,
    /// Revisions whose members serve, but not the operator.
    pub locks_out: BTreeSet<String>,
    pub versions: BTreeMap<String, Version>,
    /// Members that the operator did not add.
    pub unknown_members: Vec<Role>,
    /// Since when the operator reaches no member. The API server still reaches their nodes.
    pub cut_off: Option<u64>,
    /// The `QuorateCluster` is deleted.
    pub gone: bool,
    /// Members whose Pods the API server does not return.
    pub unreadable: BTreeSet<u64>,
    /// The API server does not return volume claims.
    pub claims_unreadable: bool,
    /// The operator may not read nodes.
    pub nodes_unread: bool,
    /// Remedies that fail.
    pub remedies_fail: BTreeSet<Remedy>,
    /// Revisions whose Pods the API server rejects.
    pub rejected: BTreeSet<String>,
    /// Texts of other actions that always fail.
    pub refused: Vec<String>,
    /// The failed actions, as the operator keeps them.
    pub failed: Vec<FailedAction>,
    /// Members whose peer URL uses https, and whether all of them should.
    pub tls_urls: BTreeSet<u64>,
    pub wants_tls_urls: bool,
    /// The storage class of the spec. No volume of [`MISSING_CLASS`] is ever provided.
    pub class: u8,
    pub resizer: Resizer,
    pub moving: Option<Moving>,
    pub has_lost_migration: bool,
    /// Where the scheduler finds no node for a member that has not had one.
    pub shortage: Option<Shortage>,
}

/// Why there is no spare node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Shortage {
    /// Every node that accepts Pods has a member, so a Pod that needs one of its own finds none.
    Occupied,
    /// No node has capacity for a further member.
    Full,
    /// There are three nodes, and a Pod of `r1` shares its node with no other.
    AntiAffinity,
}

pub(crate) const MISSING_CLASS: u8 = u8::MAX;

/// When the storage driver enlarges a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resizer {
    Online,
    /// The file system grows only when it is mounted.
    Remount,
    /// The device grows only without a Pod.
    Offline,
    Never,
}

/// The operator drops a failed action that it has not tried again for this long.
const FAILED_KEPT_MS: u64 = 10 * MINUTE;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Member {
    pub seed: bool,
    pub revision: String,
    pub deletion_requested: bool,
    pub last_role: Option<Role>,
    pub last_version: Option<Version>,
    pub data_intact: bool,
    pub pod: Option<PodState>,
    pub volume: Option<Disk>,
    /// Its node does not report, and its process is partitioned.
    pub silent: bool,
    /// Its node does not report, and its process runs and is connected.
    pub kubelet_dead: bool,
    /// Its process is blocked.
    pub hangs: bool,
    pub sickness: Option<Sickness>,
    /// The node that its Pod runs on. `None`: a node without other members.
    pub node: Option<String>,
    pub zone: Option<String>,
    /// Its Pod has been scheduled once.
    pub has_node: bool,
    /// The only node that can use its volume accepts no Pods.
    pub leaving: Option<LeavingNode>,
    pub stop: Stop,
    pub lead_requested: bool,
    /// As the operator keeps it in the member's status.
    pub failed_since: Option<u64>,
    /// No node has capacity for its Pod.
    pub no_capacity: bool,
    /// It has just failed, and the operator cannot observe this yet.
    pub unobserved: bool,
    /// Its log is as long as the leader's.
    pub caught_up: bool,
    pub term: u64,
    pub probed: ProbeResult,
    pub since: u64,
    pub db_size: u64,
    pub db_in_use: u64,
}

/// Why a member looks unhealthy, although it votes and its Pod is ready. A new Pod does not end it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Sickness {
    /// The operator does not reach it. Its peers do.
    Unreachable,
    /// Its database hangs, which it reports. Its log works.
    DatabaseHangs,
    /// Its database is damaged, which it reports until it has repaired it.
    Damaged,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum ProbeResult {
    Silent,
    Good,
    Bad,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PodState {
    pub revision: String,
    pub start: Start,
    pub restart: Option<RestartOf>,
    /// The scheduler puts it only on a node without another member.
    pub needs_own_node: bool,
    /// The members in its `--initial-cluster`.
    pub initial: Option<Vec<u64>>,
    pub labelled: bool,
    pub labelled_voter: bool,
    pub phase: Phase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Phase {
    Pending,
    Stuck(u8),
    Running,
    Crashing,
    /// Its Pod is being deleted, and its process still answers.
    Leaving,
    Terminating,
    Ended,
}

/// The volume of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Disk {
    pub phase: DiskPhase,
    /// It has a log of this cluster.
    pub written: bool,
    /// Its files are damaged, so the member does not start.
    pub damaged: bool,
    /// A process has failed because of the damage, so the operator can observe it.
    pub damage_shown: bool,
    pub size: VolumeSize,
    pub class: u8,
    pub released: bool,
    /// Its claim was created again, and the member has not answered since.
    pub recreated: bool,
    /// The cluster that the data belong to.
    pub cluster: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum DiskPhase {
    Bound,
    Stranded,
    /// The only node that can use the volume accepts no Pods.
    Cordoned,
    /// The volume belongs to a zone that has no node.
    NoNodeNow,
    /// No node can mount it.
    Unmountable,
    Lost,
    Terminating,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct RetainedClaim {
    pub released: bool,
    pub written: bool,
    /// The cluster that the data belong to.
    pub cluster: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Peer {
    pub role: Role,
    pub started: bool,
}

/// A Pod whose node does not set up its volume.
const UNPREPARED: u8 = 6;

fn pending(number: u8) -> Pending {
    match number {
        1 => Pending::Unschedulable,
        2 => Pending::Image,
        3 => Pending::Volume,
        4 => Pending::Config,
        5 => Pending::VolumeNode,
        _ => Pending::Starting,
    }
}

/// The existing cluster. Deleted clusters have other numbers, the last one the highest.
pub(crate) const OWN: u8 = 0;

fn size(bytes: u64) -> VolumeSize {
    VolumeSize { requested_bytes: bytes, bytes, growth: None, grows_since_ms: None }
}

fn cluster_uid(cluster: u8) -> String {
    format!("u{cluster}")
}

pub(crate) fn name(number: u64) -> String {
    match number.checked_sub(ETCD) {
        Some(ordinal) => format!("etcd-{ordinal}"),
        None => format!("x-{number}"),
    }
}

pub(crate) fn number(name: &str) -> u64 {
    name.rsplit_once('-')
        .and_then(|(_, number)| number.parse().ok())
        .map(|number: u64| number + if name.starts_with("etcd-") { ETCD } else { 0 })
        .unwrap_or_else(|| panic!("{name} is not the name of a member"))
}

pub(crate) fn url(number: u64, tls: bool) -> String {
    let scheme = if tls { "https" } else { "http" };
    format!("{scheme}://x-{number}:2380")
}

/// The result of probing a member that has not answered since then.
fn silent_since(at: u64) -> Probe {
    Probe::Silent { since_ms: at, failed_since_ms: at }
}

/// The member number of an alarm that names no member.
pub(crate) const NO_MEMBER: u64 = u64::MAX;

pub(crate) fn id(number: u64) -> MemberId {
    MemberId(0xa0 + number)
}

impl World {
    /// A cluster that was just created.
    pub(crate) fn new(replicas: u32) -> World {
        let version = Version { major: 0, minor: 1, patch: 0 };
        World {
            now: START_MS,
            desired: DesiredState {
                generation: 1,
                cluster: "x".to_owned(),
                uid: cluster_uid(OWN),
                replicas,
                version,
                revision: "r1".to_owned(),
                halts_after_first: false,
                approved_revision: None,
                spread: None,
                paused: false,
                deletion_requested: false,
                orphans: false,
                deletion_protection: false,
                retention: Retention::Retain,
                storage: Storage {
                    bytes: VOLUME_BYTES,
                    expansion: Expansion::Online,
                    ephemeral: false,
                },
                adopt: false,
                restores: false,
                recover: None,
                recover_malformed: None,
            },
            policy: Policy::default(),
            recorded: Recorded::default(),
            members: BTreeMap::new(),
            kept: BTreeMap::new(),
            kept_pods: BTreeSet::new(),
            origin: Origin::default(),
            config: BTreeMap::new(),
            leader: None,
            quorum_since: None,
            cluster_id: ClusterId(0xc1),
            alarms: BTreeSet::new(),
            store_revision: 50,
            compacted: 0,
            budget: None,
            learners_max: 2,
            bad_revisions: BTreeMap::new(),
            bad_sidecars: BTreeSet::new(),
            bad_gates: BTreeSet::new(),
            isolated: BTreeSet::new(),
            locks_out: BTreeSet::new(),
            versions: BTreeMap::from([("r1".to_owned(), version)]),
            unknown_members: Vec::new(),
            cut_off: None,
            gone: false,
            unreadable: BTreeSet::new(),
            claims_unreadable: false,
            nodes_unread: false,
            remedies_fail: BTreeSet::new(),
            rejected: BTreeSet::new(),
            refused: Vec::new(),
            failed: Vec::new(),
            tls_urls: BTreeSet::new(),
            wants_tls_urls: false,
            class: 0,
            resizer: Resizer::Online,
            moving: None,
            has_lost_migration: false,
            shortage: None,
        }
    }

    /// A cluster that has been healthy for hours.
    pub(crate) fn healthy(voters: u32) -> World {
        let mut world = World::new(voters);
        for number in 0..u64::from(voters) {
            world.config.insert(number, Peer { role: Role::Voter, started: true });
            world.members.insert(
                number,
                Member {
                    pod: Some(PodState {
                        revision: "r1".to_owned(),
                        start: Start::Existing,
                        restart: None,
                        needs_own_node: false,
                        initial: None,
                        labelled: true,
                        labelled_voter: true,
                        phase: Phase::Running,
                    }),
                    volume: Some(Disk { written: true, ..Disk::empty() }),
                    has_node: true,
                    caught_up: true,
                    data_intact: true,
                    probed: ProbeResult::Good,
                    ..Member::new(number == 0, "r1", START_MS - 3 * HOUR)
                },
            );
        }
        world.recorded = Recorded {
            cluster_id: Some(world.cluster_id),
            member_number_next: u64::from(voters),
            target: Some(planner::Target {
                generation: 1,
                replicas: voters,
                version: world.desired.version,
                revision: "r1".to_owned(),
            }),
            operation_id_next: 1,
            ..Recorded::default()
        };
        world.budget = Some(voters / 2 + 1);
        world.leader = Some(0);
        world.quorum_since = Some(START_MS - 3 * HOUR);
        world.update();
        world
    }

    // ---- the actual state

    pub(crate) fn up(&self, number: u64) -> bool {
        let Some(member) = self.members.get(&number) else {
            return self.process(number).is_some_and(|process| process.is_up);
        };
        !member.silent
            && !member.unobserved
            && !member.hangs
            && member
                .pod
                .as_ref()
                .is_some_and(|pod| matches!(pod.phase, Phase::Running | Phase::Leaving))
    }

    fn has_revision_in(&self, number: u64, revisions: &BTreeSet<String>) -> bool {
        let pod = self.members.get(&number).and_then(|m| m.pod.as_ref());
        pod.is_some_and(|pod| revisions.contains(&pod.revision))
    }

    fn is_unreachable(&self, number: u64) -> bool {
        self.members.get(&number).is_some_and(|m| m.sickness == Some(Sickness::Unreachable))
    }

    pub(crate) fn is_damaged(&self, number: u64) -> bool {
        self.members.get(&number).is_some_and(|m| m.sickness == Some(Sickness::Damaged))
    }

    /// It runs, and can connect to its peers.
    pub(crate) fn connected(&self, number: u64) -> bool {
        self.up(number) && !self.has_revision_in(number, &self.isolated) && !self.is_cut_off(number)
    }

    /// It runs, and its Pod is not being deleted.
    fn stays_up(&self, number: u64) -> bool {
        let pod = self.members.get(&number).and_then(|m| m.pod.as_ref());
        let stays = match pod {
            Some(pod) => pod.phase == Phase::Running,
            None => !self.is_scaled_away(number),
        };
        self.connected(number) && stays
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = u64> + '_ {
        let voters = self.config.iter().filter(|(_, peer)| peer.role == Role::Voter);
        voters.map(|(number, _)| *number)
    }

    pub(crate) fn voters_up(&self) -> usize {
        self.voters().filter(|number| self.connected(*number)).count()
    }

    pub(crate) fn voter_count(&self) -> usize {
        self.voters().count()
    }

    pub(crate) fn has_quorum(&self) -> bool {
        self.voter_count() > 0 && 2 * self.voters_up() > self.voter_count()
    }

    /// There is still a quorum when all Pods that are being deleted have ended.
    pub(crate) fn keeps_quorum(&self) -> bool {
        let stay = self.voters().filter(|number| self.stays_up(*number));
        2 * stay.count() > self.voter_count()
    }

    /// The volume is deleted with the member's Pod, and the volumes of the other voters are not
    /// those of a quorum.
    ///
    /// A volume that was damaged while no process used it counts as intact, because the damage
    /// cannot be observed before the member starts. Otherwise no cluster could hibernate after one
    /// of its claims was deleted, since any of the unused volumes may be damaged. In such a case
    /// the two faults alone have lost the data.
    fn is_last_copy(&self, number: u64) -> bool {
        let disk = |number: &u64| self.members.get(number).and_then(|member| member.volume);
        let goes = disk(&number).is_some_and(|d| d.written && d.phase == DiskPhase::Terminating);
        let stay = self.voters().filter(|voter| {
            disk(voter).is_some_and(|d| d.written && !d.damage_shown && d.phase == DiskPhase::Bound)
        });
        let votes = self.voters().any(|voter| voter == number);
        goes && votes && 2 * stay.count() <= self.voter_count()
    }

    /// Whether there is no recovery, or the data of its survivor is known to be damaged.
    fn survivor_is_damaged(&self) -> bool {
        let kind = self.recorded.operation.as_ref().map(|operation| &operation.kind);
        let Some(OperationKind::RecoverQuorum { survivor, .. }) = kind else {
            return true;
        };
        let disk = self.members.get(&number(survivor)).and_then(|member| member.volume);
        disk.is_none_or(|disk| disk.damage_shown)
    }

    /// A quorum runs, or would run if Pods were created on the existing volumes.
    pub(crate) fn can_have_quorum(&self) -> bool {
        let could = self.voters().filter(|number| {
            let process = self.process(*number);
            process.is_some_and(|process| !process.is_retired && !self.is_scaled_away(*number))
                || self.members.get(number).is_some_and(|member| {
                    let disk = member.volume.as_ref();
                    !member.silent
                        && member.leaving.is_none()
                        && disk.is_some_and(|disk| {
                            disk.written && !disk.damaged && disk.phase == DiskPhase::Bound
                        })
                })
        });
        2 * could.count() > self.voter_count()
    }

    /// Elects a leader if possible, and updates what can be observed of each member.
    pub(crate) fn update(&mut self) {
        for member in self.members.values_mut() {
            if self.desired.storage.ephemeral && member.pod.is_none() {
                member.volume = Some(Disk::empty());
            }
            let deleted = member.volume.is_some_and(|disk| disk.phase == DiskPhase::Terminating);
            if deleted && member.pod.is_none() {
                member.volume = None;
            }
        }
        // The operator writes the cluster's UID on the claims of members.
        if self.recorded.cluster_id.is_some() && self.leader.is_some() {
            for number in self.config.keys() {
                if let Some(disk) = self.members.get_mut(number).and_then(|m| m.volume.as_mut()) {
                    disk.cluster = OWN;
                }
            }
        }
        let can_lead = |world: &World, number: u64| {
            world.connected(number)
                && world.config.get(&number).is_some_and(|p| p.role == Role::Voter)
        };
        let voters: Vec<_> = self.voters().collect();
        self.leader = match self.leader {
            _ if !self.has_quorum() => None,
            Some(leader) if can_lead(self, leader) => Some(leader),
            _ => voters.into_iter().find(|number| can_lead(self, *number)),
        };
        let leads = self.leader.is_some();
        self.quorum_since = match self.quorum_since {
            _ if !leads || self.cut_off.is_some() => None,
            since => since.or(Some(self.now)),
        };
        for number in self.members.keys().copied().collect::<Vec<_>>() {
            let up = self.up(number);
            let peer = self.config.get(&number).copied();
            let probed = match (up, leads && peer.is_some() && self.connected(number)) {
                _ if self.is_unreachable(number) => ProbeResult::Silent,
                (true, true) if self.members[&number].sickness.is_some() => ProbeResult::Bad,
                (true, true) => ProbeResult::Good,
                (true, false) => ProbeResult::Bad,
                (false, _) => ProbeResult::Silent,
            };
            let version = self.version_of(number);
            let now = self.now;
            let Some(member) = self.members.get_mut(&number) else {
                continue;
            };
            if !member.unobserved && member.probed != probed {
                member.probed = probed;
                member.since = now;
            }
            // While the operator reaches no member, the first one's Pod shows that it is ready.
            let begins =
                self.recorded.cluster_id.is_none() && member.seed && probed == ProbeResult::Good;
            if let Some(peer) = peer.filter(|_| leads && (self.cut_off.is_none() || begins)) {
                member.last_role = Some(peer.role);
            }
            if let Some(disk) = member.volume.as_mut().filter(|_| up && self.cut_off.is_none()) {
                disk.recreated = false;
            }
            if up && peer.is_some() {
                member.last_version = version.max(member.last_version);
            }
            // The operator keeps this in the member's status.
            let crashes = member.pod.as_ref().map(|pod| pod.phase) == Some(Phase::Crashing);
            let corrupt = self.alarms.contains(&(number, AlarmKind::Corrupt));
            let healthy = probed == ProbeResult::Good && self.cut_off.is_none();
            let damaged = up && member.sickness == Some(Sickness::Damaged);
            member.data_intact =
                !crashes && !corrupt && !damaged && (member.data_intact || healthy);
            let hibernates = self.recorded.target.iter().any(|target| target.replicas == 0);
            let is_stopped = member.stop == Stop::Accepted;
            let is_observed = leads && self.cut_off.is_none();
            member.failed_since = match member.failed_since {
                _ if member.probed == ProbeResult::Good || hibernates || is_stopped => None,
                None if is_observed => Some(now),
                since => since,
            };
        }
        let mut revisions = self.members.values().map(|member| &member.revision);
        if let Some(first) = revisions.next().filter(|first| revisions.all(|other| other == *first))
        {
            self.recorded.current_revision = Some(first.clone());
        }
        self.update_etcd();
    }

    fn version_of(&self, number: u64) -> Option<Version> {
        let pod = self.members.get(&number)?.pod.as_ref()?;
        self.versions.get(&pod.revision).copied()
    }

    // ---- the observed state

    pub(crate) fn digest(&self) -> String {
        let members = self.config.iter();
        let words = members.map(|(number, peer)| match peer.role {
            Role::Voter => number.to_string(),
            Role::Learner => format!("({number})"),
        });
        words.collect::<Vec<_>>().join(" ")
    }

    pub(crate) fn observe(&self) -> Observed {
        let members = self.members.iter();
        let kept = self.kept.iter();
        Observed {
            now_ms: self.now,
            desired: self.desired.clone(),
            recorded: self.recorded.clone(),
            members: members.map(|(number, member)| self.object(*number, member)).collect(),
            kept_volumes: (!self.claims_unreadable).then(|| {
                kept.filter(|(number, _)| !self.members.contains_key(number))
                    .map(|(number, kept)| KeptVolume {
                        member: name(*number),
                        number: *number,
                        uid: format!("claim-{number}"),
                        labelled: true,
                        released: kept.released,
                        cluster_uid: cluster_uid(kept.cluster),
                    })
                    .collect()
            }),
            kept_pods: Some(
                self.kept_pods
                    .iter()
                    .map(|&number| KeptPod { member: name(number), number, labelled_voter: true })
                    .collect(),
            ),
            origin: self.origin.clone(),
            membership: self.membership(),
            quorum_since_ms: self.quorum_since,
            budget: self.budget.map_or(Budget::Absent, Budget::Present),
            failed: self
                .failed
                .iter()
                .filter(|failed| self.now.saturating_sub(failed.at_ms) < FAILED_KEPT_MS)
                .cloned()
                .collect(),
            migration: self.observe_migration(),
            has_lost_migration: self.has_lost_migration,
        }
    }

    fn object(&self, number: u64, member: &Member) -> MemberObject {
        let pod = match &member.pod {
            _ if self.unreadable.contains(&number) => Pod::Unknown,
            None => Pod::Absent,
            Some(pod) => Pod::Present(PodFacts {
                uid: format!("pod-{number}"),
                revision: pod.revision.clone(),
                start: pod.start,
                restart: pod.restart,
                membership: pod.initial.as_ref().map(|initial| {
                    let now: Vec<_> = self.config.keys().copied().collect();
                    if *initial == now { self.digest() } else { format!("{initial:?}") }
                }),
                labelled: pod.labelled,
                labelled_voter: pod.labelled_voter,
                phase: match pod.phase {
                    Phase::Pending => PodPhase::Pending(Pending::Starting),
                    Phase::Stuck(UNPREPARED) => {
                        PodPhase::Pending(Pending::Preparing { since_ms: member.since })
                    }
                    Phase::Stuck(why) => PodPhase::Pending(pending(why)),
                    Phase::Running => PodPhase::Running {
                        ready: (member.probed == ProbeResult::Good
                            || member.sickness.is_some() && self.up(number) && self.has_quorum())
                            && !self.bad_gates.contains(&pod.revision),
                    },
                    Phase::Crashing => PodPhase::CrashLooping { restarts: 6 },
                    Phase::Leaving | Phase::Terminating => PodPhase::Terminating,
                    Phase::Ended => PodPhase::Ended,
                },
                node: match pod.phase {
                    Phase::Stuck(1 | 5) => None,
                    _ => Some(member.node.clone().unwrap_or_else(|| format!("n{number}"))),
                },
                node_silent: member.kubelet_dead || member.silent && !member.unobserved,
                starting: false,
                loading_since_ms: None,
                problem: None,
                unready_sidecar: self
                    .bad_sidecars
                    .contains(&pod.revision)
                    .then(|| "logs".to_owned()),
            }),
        };
        let kind = self.recorded.operation.as_ref().map(|operation| &operation.kind);
        let is_on_trial = member.pod.is_some()
            || matches!(
                kind,
                Some(OperationKind::Adopt { .. } | OperationKind::RecoverQuorum { .. })
            );
        let volume = match &member.volume {
            _ if self.desired.storage.ephemeral => {
                let started = self.config.get(&number).is_some_and(|peer| peer.started);
                Volume::ephemeral(&pod, started, Some(VOLUME_BYTES))
            }
            _ if self.claims_unreadable => Volume::Unknown,
            None => Volume::Absent,
            Some(disk) => Volume::Present(VolumeFacts {
                uid: format!("claim-{number}"),
                recreated: disk.recreated,
                phase: match disk.phase {
                    DiskPhase::Bound if disk.recreated && !is_on_trial => VolumePhase::Lost,
                    DiskPhase::Bound | DiskPhase::Cordoned | DiskPhase::Unmountable => {
                        VolumePhase::Bound
                    }
                    DiskPhase::Stranded if self.nodes_unread => VolumePhase::Bound,
                    DiskPhase::Stranded => VolumePhase::Stranded,
                    DiskPhase::NoNodeNow => VolumePhase::NoNodeNow,
                    DiskPhase::Lost => VolumePhase::Lost,
                    DiskPhase::Terminating => VolumePhase::Terminating,
                },
                nodes_unread: disk.phase == DiskPhase::Stranded && self.nodes_unread,
                node_needed_in: (disk.phase == DiskPhase::NoNodeNow).then(|| "zone b".to_owned()),
                released: disk.released,
                cluster_uid: cluster_uid(disk.cluster),
                size: Some(disk.size),
                other_class: disk.class != self.class,
            }),
        };
        MemberObject {
            name: name(number),
            uid: format!("object-{number}"),
            number,
            peer_url: url(number, self.tls_urls.contains(&number)),
            peer_url_next: (self.tls_urls.contains(&number) != self.wants_tls_urls)
                .then(|| url(number, self.wants_tls_urls)),
            seed: member.seed,
            revision: member.revision.clone(),
            deletion_requested: member.deletion_requested,
            last_role: member.last_role,
            last_version: member.last_version,
            data_intact: member.data_intact,
            data_differs: false,
            failed_since_ms: member.failed_since,
            place: Place {
                node: member.node.clone().or_else(|| member.has_node.then(|| format!("n{number}"))),
                zone: member.zone.clone(),
            },
            has_local_volume: self.policy.guard_local_voter,
            leaving_node: member.leaving,
            stop: member.stop,
            lead_requested: member.lead_requested,
            pod,
            volume,
            probe: match (self.cut_off, member.probed) {
                (Some(since), _) => silent_since(since),
                (None, ProbeResult::Silent) => silent_since(member.since),
                _ if self.has_revision_in(number, &self.locks_out) => silent_since(member.since),
                (None, good_or_bad) => Probe::Answered(Answer {
                    id: id(number),
                    cluster_id: self.cluster_id,
                    errors: Vec::from_iter(member.sickness.and_then(|sickness| {
                        planner::Finding::parse(match sickness {
                            Sickness::Damaged => "Damaged: page 2 is damaged",
                            _ => "DiskHangs: its disk does not answer",
                        })
                    })),
                    commit_stall: None,
                    warnings: Vec::new(),
                    good_since_ms: (good_or_bad == ProbeResult::Good).then_some(member.since),
                    bad_since_ms: (good_or_bad == ProbeResult::Bad).then_some(member.since),
                    leader: self.leader.map(id),
                    term: member.term,
                    raft_index: if member.caught_up { COMMITTED } else { 100 },
                    applied_index: if member.caught_up { COMMITTED } else { 100 },
                    version: self.version_of(number),
                    db_size: member.db_size,
                    db_in_use: member.db_in_use,
                }),
            },
        }
    }

    fn membership(&self) -> Option<Membership> {
        let answers = |number| {
            self.up(number)
                && !self.is_unreachable(number)
                && !self.has_revision_in(number, &self.locks_out)
        };
        let mut polled = self.voters().filter(|number| *number < ETCD || self.polls_etcd());
        let is_reached = self.cut_off.is_none() && polled.any(answers);
        let leader = self.leader.filter(|_| is_reached)?;
        let mut members: Vec<_> = self
            .config
            .iter()
            .map(|(number, peer)| ClusterMember {
                id: id(*number),
                name: if peer.started { name(*number) } else { String::new() },
                peer_urls: vec![url(*number, self.tls_urls.contains(number))],
                role: peer.role,
                number: (*number < ETCD).then_some(*number),
            })
            .collect();
        for (number, role) in (0..).zip(&self.unknown_members) {
            let name = match number {
                0 => "foreign".to_owned(),
                _ => format!("foreign-{number}"),
            };
            members.push(ClusterMember {
                id: MemberId(0xbad + number),
                peer_urls: vec![format!("http://{name}:2380")],
                name,
                role: *role,
                number: None,
            });
        }
        Some(Membership {
            cluster_id: self.cluster_id,
            leader: id(leader),
            digest: self.digest(),
            members,
            committed: COMMITTED,
            learners_max: self.learners_max,
            alarms: self
                .alarms
                .iter()
                .map(|(number, kind)| Alarm {
                    member: match *number {
                        NO_MEMBER => MemberId(0),
                        number => id(number),
                    },
                    kind: *kind,
                })
                .collect(),
            store_revision: self.store_revision,
            compacted_revision: self.compacted,
            quota: QUOTA,
        })
    }

    // ---- actions

    /// Applies an action of the operator. Returns an error if it costs data or the quorum.
    pub(crate) fn act(&mut self, action: &Action) -> Result<(), String> {
        if self.fails(action) {
            return Ok(());
        }
        let had_quorum = self.keeps_quorum();
        let result = self.apply(action);
        self.update();
        result?;
        let stops_on_purpose = self.desired.replicas == 0
            // The deletion of a cluster that migrates leaves etcd with its quorum.
            || self.desired.deletion_requested && !self.shares_quorum_with_etcd()
            || matches!(
                &self.recorded.operation,
                // The first member restarts before the cluster has clients.
                Some(operation) if matches!(
                    operation.kind,
                    OperationKind::RecoverQuorum { .. } | OperationKind::Bootstrap { .. }
                )
            );
        let outage = self.policy.accept_outage
            && self.voter_count() <= 2
            && matches!(action, Action::DeletePod { why, .. } if *why != planner::Why::Stopped);
        if had_quorum && !self.keeps_quorum() && !stops_on_purpose && !outage {
            // The planner cannot account for a failure that is not observed yet, unless another
            // voter has failed too.
            let unobserved = self.members.values().any(|member| member.unobserved);
            let was_warned = self.members.iter().any(|(number, member)| {
                self.config.get(number).is_some_and(|p| p.role == Role::Voter)
                    && member.probed == ProbeResult::Silent
            });
            if !unobserved || (was_warned && !matches!(action, Action::DeletePod { .. })) {
                return Err(format!("{action}: the quorum is lost"));
            }
        }
        Ok(())
    }

    fn apply(&mut self, action: &Action) -> Result<(), String> {
        let harm = |text: &str| Err(format!("{action}: {text}"));
        if self.desired.orphans && action.is_removal() {
            return harm("an orphaned object is deleted");
        }
        if let Some(result) = self.apply_to_migration(action) {
            return result;
        }
        match action {
            Action::RecordMigration(_)
            | Action::StartCheck
            | Action::DeleteCheck
            | Action::StartBackup
            | Action::CompareMembers { .. }
            | Action::RouteService { .. }
            | Action::ScaleStatefulSet { .. } => return harm("there is no migration"),
            Action::RecordTarget(target) => self.recorded.target = Some(target.clone()),
            Action::RecordClusterId(id) => self.recorded.cluster_id = Some(*id),
            Action::RecordOperation { operation, member_number_next, counts_as_replacement } => {
                if let OperationKind::RecoverQuorum { recovered: false, .. } = operation.kind
                    && self.has_quorum()
                {
                    return harm("a recovery starts while there is a quorum");
                }
                self.recorded.operation = Some(operation.clone());
                self.recorded.operation_id_next = operation.id + 1;
                self.recorded.member_number_next = *member_number_next;
                if *counts_as_replacement {
                    self.recorded.replacements_ms.push(self.now);
                }
            }
            Action::FinishOperation { recovery_done, .. } => {
                self.recorded.operation = None;
                if recovery_done.is_some() {
                    self.recorded.recovery_done = recovery_done.clone();
                }
            }
            Action::UpdateBudget { min_available } => self.budget = *min_available,
            Action::EnsureMemberObject { number, seed, revision, .. } => {
                let now = self.now;
                let kept = self.kept.remove(number);
                let other = |disk: Disk| kept.is_some_and(|kept| kept.cluster != disk.cluster);
                let is_listed = self.leader.is_some() && self.config.contains_key(number);
                if !is_listed && self.members.values().filter_map(|m| m.volume).any(other) {
                    return harm("members use the volumes of two clusters");
                }
                let member = self
                    .members
                    .entry(*number)
                    .or_insert_with(|| Member::new(*seed, revision, now));
                member.revision.clone_from(revision);
                if let Some(kept) = kept {
                    member.volume = Some(Disk {
                        written: kept.written,
                        released: kept.released,
                        cluster: kept.cluster,
                        ..Disk::empty()
                    });
                    member.caught_up = kept.written;
                }
                if self.kept_pods.remove(number) {
                    member.pod = Some(PodState {
                        revision: revision.clone(),
                        start: Start::Existing,
                        restart: None,
                        needs_own_node: false,
                        initial: None,
                        labelled: true,
                        labelled_voter: true,
                        phase: Phase::Running,
                    });
                }
            }
            Action::EnsureVolume { name } => {
                let number = number(name);
                if self.config.get(&number).is_some_and(|peer| peer.started) {
                    return harm("a member that has run gets an empty volume");
                }
                let disk = Disk {
                    size: size(self.desired.storage.bytes),
                    class: self.class,
                    ..Disk::empty()
                };
                self.member(name).volume.get_or_insert(disk);
            }
            Action::GrowVolume { name, bytes, .. } => {
                let mut disks = self.members.values().filter_map(|member| member.volume);
                let recent = Some(self.now - self.policy.operation_timeout_ms);
                if disks.any(|disk| {
                    disk.size.growth == Some(Growth::Device) && disk.size.grows_since_ms >= recent
                }) {
                    return harm("two volumes grow at a time");
                }
                let grows_since_ms = Some(self.now);
                let disk = self.member(name).volume.as_mut().ok_or("no volume")?;
                disk.size =
                    VolumeSize { growth: Some(Growth::Device), grows_since_ms, ..size(*bytes) };
            }
            Action::EnsurePod { name, revision, start, membership } => {
                return self.make_pod(action, name, revision, *start, membership.is_some());
            }
            Action::LabelPod { name, voter, .. } => {
                if let Some(pod) = &mut self.member(name).pod {
                    pod.labelled = true;
                    pod.labelled_voter = *voter;
                }
            }
            Action::DeletePod { name, why, .. } => {
                let may_go = self.desired.deletion_requested
                    && self.desired.retention == Retention::Delete
                    || *why == planner::Why::Abandoned && !self.survivor_is_damaged();
                if self.is_last_copy(number(name)) && !may_go {
                    return harm("the data is lost with the Pod");
                }
                self.delete_pod(number(name));
            }
            Action::DeleteVolume { name, .. } => {
                if self.config.contains_key(&number(name)) && !self.desired.deletion_requested {
                    return harm("the data of a member is deleted");
                }
                if self.member(name).volume.is_some_and(|disk| disk.cluster != OWN) {
                    return harm("the data of another cluster is deleted");
                }
                if self.member(name).volume.is_some_and(|disk| disk.recreated) {
                    return harm("a restored claim is deleted");
                }
                let retains = self.desired.retention == Retention::Retain;
                let kind = self.recorded.operation.as_ref().map(|operation| &operation.kind);
                let has_joined = kind.is_none_or(|kind| !kind.joining().contains(&name.as_str()));
                if retains
                    && has_joined
                    && self.member(name).volume.is_some_and(|disk| disk.written)
                {
                    return harm("retained data is deleted");
                }
                self.member(name).volume = None;
            }
            Action::ReleaseVolume { name, .. } => {
                let has_served = self.member(name).last_role.is_some();
                if self.config.contains_key(&number(name)) && has_served {
                    return harm("the data of a member is released");
                }
                if let Some(disk) = &mut self.member(name).volume {
                    if disk.cluster != OWN {
                        return harm("the data of another cluster is released");
                    }
                    disk.released = true;
                }
            }
            Action::DeleteMemberObject { name, .. } => {
                let number = number(name);
                if self.config.contains_key(&number) && !self.desired.deletion_requested {
                    return harm("the object of a member is deleted");
                }
                let volume = self.members.remove(&number).and_then(|member| member.volume);
                if let Some(disk) = volume.filter(|_| self.desired.retention == Retention::Retain) {
                    let kept = RetainedClaim {
                        released: disk.released,
                        written: disk.written,
                        cluster: disk.cluster,
                    };
                    self.kept.insert(number, kept);
                }
            }
            Action::AcceptStop { name } => self.member(name).stop = Stop::Accepted,
            Action::ClearLeadRequest { name } => self.member(name).lead_requested = false,
            Action::MemberAddLearner { name, expected, .. } => {
                if self.member(name).pod.as_ref().is_some_and(|pod| pod.start == Start::Reserve) {
                    return harm("the learner would never start");
                }
                if *expected == self.digest() && self.has_quorum() {
                    let peer = Peer { role: Role::Learner, started: false };
                    if self.config.insert(number(name), peer).is_some() {
                        return harm("added twice");
                    }
                    let member = self.member(name);
                    if member.volume.is_some_and(|disk| disk.written) {
                        return harm("a new member gets an old volume");
                    }
                    member.caught_up = false;
                }
            }
            Action::MemberPromote { name, expected, .. } => {
                if *expected == self.digest() && self.has_quorum() {
                    let peer = self.config.get_mut(&number(name));
                    peer.ok_or("promotes a member that does not exist")?.role = Role::Voter;
                }
            }
            Action::MemberUpdate { name, expected, .. } => {
                if *expected == self.digest() && self.has_quorum() {
                    let number = number(name);
                    if !self.tls_urls.remove(&number) {
                        self.tls_urls.insert(number);
                    }
                }
            }
            Action::MemberRemove { name, expected, .. } => {
                if *expected == self.digest() && self.has_quorum() {
                    let number = number(name);
                    self.config.remove(&number).ok_or("removes a member that does not exist")?;
                    // Its process ends, because a removed ID cannot join again.
                    if let Some(pod) = &mut self.member(name).pod {
                        pod.end();
                    }
                }
            }
            Action::MoveLeader { to, .. } => self.leader = Some(to.0 - 0xa0),
            Action::Compact { revision } => {
                self.compacted = *revision;
                for member in self.members.values_mut() {
                    member.db_in_use /= 2;
                }
            }
            Action::Defragment { name, .. } => {
                let member = self.member(name);
                member.db_size = member.db_in_use;
            }
            Action::Disarm { member, kind } => {
                let number = member.0.checked_sub(0xa0).unwrap_or(NO_MEMBER);
                self.alarms.remove(&(number, *kind));
            }
            Action::ReleaseCluster => {
                if !self.members.is_empty() && !self.desired.orphans {
                    return harm("member objects are left");
                }
                self.recorded = Recorded::default();
                self.gone = true;
            }
        }
        Ok(())
    }

    /// Whether the action fails. The failure is an input of the next plan.
    fn fails(&mut self, action: &Action) -> bool {
        let before = self.failed.iter().find(|failed| action.repeats(&failed.action));
        let failures = before.map_or(0, |failed| failed.failures);
        self.failed.retain(|failed| !action.repeats(&failed.action));
        let rejected = self.rejects(action);
        let fails = rejected || self.refuses(action);
        if fails {
            self.failed.push(FailedAction {
                action: action.clone(),
                at_ms: self.now,
                failures: failures + 1,
                rejected,
                why: "no".to_owned(),
            });
        }
        fails
    }

    /// The operator checks the Pod with a dry run before it writes the member's object.
    fn rejects(&self, action: &Action) -> bool {
        match action {
            Action::EnsurePod { revision, .. } | Action::EnsureMemberObject { revision, .. } => {
                self.rejected.contains(revision)
            }
            _ => false,
        }
    }

    /// Whether the action would fail.
    pub(crate) fn refuses(&self, action: &Action) -> bool {
        let corrupt = self.alarms.iter().any(|(_, kind)| *kind == AlarmKind::Corrupt);
        let remedy = action.remedy();
        let text = action.to_string();
        self.rejects(action)
            || self.refused.iter().any(|refused| text.contains(refused))
            || remedy.is_some_and(|remedy| self.remedies_fail.contains(&remedy))
            || remedy == Some(Remedy::Compact) && corrupt
    }

    fn make_pod(
        &mut self,
        action: &Action,
        name: &str,
        revision: &str,
        start: Start,
        joins: bool,
    ) -> Result<(), String> {
        let harm = |text: &str| Err(format!("{action}: {text}"));
        let has_data = self.kept.values().any(|kept| kept.written && !kept.released);
        if start == Start::New && (has_data && !self.desired.restores || !self.kept_pods.is_empty())
        {
            return harm("an empty cluster hides existing data");
        }
        let begun = !self.config.is_empty();
        let others_up = self.members.keys().any(|other| *other != number(name) && self.up(*other));
        let initial = joins.then(|| self.config.keys().copied().collect());
        let was_member = self.config.get(&number(name)).is_some_and(|p| p.started);
        let needs_own_node =
            planner::placement(&self.observe(), &self.policy, name).per_node.is_some();
        let ran = self.member(name).last_version;
        if self.versions.get(revision).is_some_and(|version| Some(*version) < ran) {
            return harm("a member runs an older version on its data");
        }
        let member = self.member(name);
        let written = member.volume.is_some_and(|disk| disk.written);
        if start == Start::New && begun && !written {
            return harm("a second cluster is bootstrapped");
        }
        if start == Start::Recover && others_up {
            return harm("the survivor starts alone while another member runs");
        }
        if start == Start::Existing && was_member && !written {
            return harm("a member starts on an empty volume");
        }
        if member.pod.is_some() {
            return harm("the member already has a Pod");
        }
        member.hangs = false;
        member.pod = Some(PodState {
            revision: revision.to_owned(),
            start,
            restart: None,
            needs_own_node,
            initial,
            labelled: true,
            labelled_voter: false,
            phase: Phase::Pending,
        });
        Ok(())
    }

    fn member(&mut self, name: &str) -> &mut Member {
        self.members.get_mut(&number(name)).unwrap_or_else(|| panic!("{name} has no object"))
    }

    // ---- events without an action

    /// The next event of a member that needs neither an action nor a fault.
    pub(crate) fn next_event(&self, number: u64) -> Option<Event> {
        let member = self.members.get(&number)?;
        if member.unobserved {
            return Some(Event::FailureObserved);
        }
        if member.silent || member.kubelet_dead {
            return None;
        }
        let pod = member.pod.as_ref();
        match pod.map(|pod| pod.phase) {
            Some(Phase::Leaving | Phase::Terminating) => return Some(Event::Gone),
            Some(Phase::Pending | Phase::Stuck(_) | Phase::Crashing) => {
                let next_phase = self.next_phase(number);
                if Some(next_phase) != pod.map(|pod| pod.phase) {
                    return Some(Event::Starts);
                }
            }
            Some(Phase::Running) if !member.caught_up && self.leader.is_some() => {
                return Some(Event::CatchesUp);
            }
            _ => {}
        }
        None
    }

    /// The phase that an existing Pod reaches next.
    fn next_phase(&self, number: u64) -> Phase {
        let member = &self.members[&number];
        let (Some(pod), Some(disk)) = (&member.pod, &member.volume) else {
            return Phase::Stuck(3);
        };
        if disk.class == MISSING_CLASS {
            return Phase::Stuck(3);
        }
        if member.no_capacity || !member.has_node && self.lacks_node_for(number, pod) {
            return Phase::Stuck(1);
        }
        if member.leaving.is_some() && matches!(pod.phase, Phase::Pending | Phase::Stuck(5)) {
            return Phase::Stuck(5);
        }
        if let Some(why) = self.bad_revisions.get(&pod.revision) {
            return match why {
                Pending::Unschedulable => Phase::Stuck(1),
                Pending::Image => Phase::Stuck(2),
                Pending::Volume => Phase::Stuck(3),
                Pending::Config => Phase::Stuck(4),
                Pending::VolumeNode => Phase::Stuck(5),
                Pending::Starting | Pending::Preparing { .. } | Pending::Restoring => {
                    Phase::Crashing
                }
            };
        }
        match disk.phase {
            DiskPhase::Bound => {}
            DiskPhase::Stranded | DiskPhase::Cordoned | DiskPhase::NoNodeNow => {
                return Phase::Stuck(5);
            }
            DiskPhase::Unmountable => return Phase::Stuck(UNPREPARED),
            DiskPhase::Lost | DiskPhase::Terminating => return Phase::Stuck(1),
        }
        if pod.start == Start::Reserve {
            return Phase::Ended;
        }
        let listed = self.config.contains_key(&number);
        let begins = pod.start != Start::Existing;
        let stale = !disk.written
            && pod.start == Start::Existing
            && pod
                .initial
                .as_ref()
                .is_none_or(|initial| *initial != self.config.keys().copied().collect::<Vec<_>>());
        if disk.damaged || (!listed && !begins) || stale { Phase::Crashing } else { Phase::Running }
    }

    fn lacks_node_for(&self, number: u64, pod: &PodState) -> bool {
        let others =
            self.members.iter().filter(|(other, member)| **other != number && member.has_node);
        let mut others = others.filter_map(|(_, member)| member.pod.as_ref());
        match self.shortage {
            None => false,
            Some(Shortage::Full) => true,
            Some(Shortage::Occupied) => pod.needs_own_node,
            Some(Shortage::AntiAffinity) => {
                others.clone().count() >= 3
                    && (pod.revision == "r1" || others.all(|other| other.revision == "r1"))
            }
        }
    }

    pub(crate) fn apply_event(&mut self, number: u64, event: Event) {
        match event {
            Event::FailureObserved => {
                if let Some(member) = self.members.get_mut(&number) {
                    member.unobserved = false;
                }
            }
            Event::Gone => {
                if let Some(member) = self.members.get_mut(&number) {
                    member.pod = None;
                }
            }
            Event::Starts => self.start_pod(number),
            Event::CatchesUp => {
                if let Some(member) = self.members.get_mut(&number) {
                    member.caught_up = true;
                }
            }
        }
        self.update();
    }

    fn start_pod(&mut self, number: u64) {
        let phase = self.next_phase(number);
        let Some(member) = self.members.get_mut(&number) else {
            return;
        };
        let Some(pod) = &mut member.pod else {
            return;
        };
        pod.phase = phase;
        member.has_node |= !matches!(phase, Phase::Stuck(1 | 3 | 5));
        if let Some(disk) = &mut member.volume {
            disk.damage_shown |= disk.damaged && phase == Phase::Crashing;
        }
        if phase != Phase::Running {
            return;
        }
        if pod.start == Start::New && self.config.is_empty() || pod.start == Start::Recover {
            self.config = BTreeMap::from([(number, Peer { role: Role::Voter, started: true })]);
            self.leader = Some(number);
            member.caught_up = true;
        }
        if let Some(disk) = &mut member.volume {
            disk.written = true;
        }
        if let Some(peer) = self.config.get_mut(&number) {
            peer.started = true;
        }
    }

    /// Applies all events that need neither an action nor a fault, then advances the clock.
    pub(crate) fn advance(&mut self, ms: u64) {
        for number in self.members.keys().copied().collect::<Vec<_>>() {
            if let Some(event) = self.next_event(number) {
                self.apply_event(number, event);
            }
        }
        self.resize();
        self.advance_migration();
        self.now += ms;
        self.update();
    }

    /// One step of the storage driver for each volume that grows.
    fn resize(&mut self) {
        for member in self.members.values_mut() {
            let Some(disk) = &mut member.volume else {
                continue;
            };
            let mounted = member.pod.is_some();
            let online = self.resizer == Resizer::Online;
            disk.size.growth = match disk.size.growth {
                None => continue,
                _ if self.resizer == Resizer::Never => continue,
                Some(Growth::Device) if mounted && self.resizer == Resizer::Offline => continue,
                Some(Growth::Device) => {
                    Some(Growth::FileSystem { since_ms: self.now, mounted_before: mounted })
                }
                Some(Growth::FileSystem { mounted_before, .. })
                    if mounted && (online || !mounted_before) =>
                {
                    None
                }
                Some(Growth::FileSystem { since_ms, .. }) => {
                    Some(Growth::FileSystem { since_ms, mounted_before: mounted })
                }
            };
        }
    }

    // ---- faults and edits

    /// Sets the revision in the spec, and with it the version.
    pub(crate) fn set_revision(&mut self, revision: &str, version: Version) {
        self.desired.revision = revision.to_owned();
        self.desired.version = version;
        self.versions.insert(revision.to_owned(), version);
        self.desired.generation += 1;
    }

    pub(crate) fn set_replicas(&mut self, replicas: u32) {
        self.desired.replicas = replicas;
        self.desired.generation += 1;
    }

    pub(crate) fn lose_pod(&mut self, number: u64) {
        if let Some(member) = self.members.get_mut(&number) {
            member.pod = None;
        }
        self.update();
    }

    pub(crate) fn lose_volume(&mut self, number: u64) {
        if let Some(member) = self.members.get_mut(&number) {
            member.pod = None;
            member.volume = None;
        }
        self.update();
    }

    /// Deletes a volume claim. It exists until no Pod uses it.
    pub(crate) fn delete_claim(&mut self, number: u64) {
        if let Some(member) = self.members.get_mut(&number)
            && let Some(disk) = &mut member.volume
        {
            disk.phase = DiskPhase::Terminating;
        }
        self.update();
    }

    /// Deletes a member's Pod and claim, and creates the claim again with its data.
    pub(crate) fn recreate_claim(&mut self, number: u64) {
        if let Some(member) = self.members.get_mut(&number)
            && let Some(disk) = &mut member.volume
        {
            member.pod = None;
            disk.recreated = true;
        }
        self.update();
    }

    /// Adds a volume that a member of a deleted cluster has left. The volumes of the last cluster
    /// contain its membership.
    pub(crate) fn keep(&mut self, number: u64, kept: RetainedClaim) {
        self.kept.insert(number, kept);
        let last = self.kept.values().map(|kept| kept.cluster).max();
        let members = self.kept.iter().filter(|(_, kept)| !kept.released);
        let members = members.filter(|(_, kept)| Some(kept.cluster) == last);
        let voter = Peer { role: Role::Voter, started: true };
        self.config = members.map(|(number, _)| (*number, voter)).collect();
    }

    pub(crate) fn lose_node(&mut self, number: u64) {
        if let Some(member) = self.members.get_mut(&number) {
            member.pod = None;
            if let Some(disk) = &mut member.volume {
                disk.phase = DiskPhase::Stranded;
            }
        }
        self.update();
    }

    /// Cordons the only node that can use a member's volume.
    pub(crate) fn cordon(&mut self, number: u64) {
        if let Some(member) = self.members.get_mut(&number) {
            member.leaving.get_or_insert(LeavingNode { since_ms: self.now, is_removed: false });
        }
    }

    /// A provider deletes a cordoned node with its volume, whatever the disruption budget allows.
    pub(crate) fn remove_node(&mut self, number: u64) {
        self.cordon(number);
        if let Some(node) = self.members.get_mut(&number).and_then(|m| m.leaving.as_mut()) {
            node.is_removed = true;
        }
        self.lose_node(number);
    }

    /// Requests the restart of one member, or of all.
    pub(crate) fn request_restart(&mut self, only: Option<u64>) {
        for (number, member) in &mut self.members {
            if let Some(pod) =
                member.pod.as_mut().filter(|_| only.is_none_or(|only| only == *number))
            {
                pod.restart = Some(only.map_or(RestartOf::Cluster, |_| RestartOf::Member));
            }
        }
    }

    /// Deletes a Pod. Its process runs on for the grace period.
    pub(crate) fn delete_pod(&mut self, number: u64) {
        if let Some(member) = self.members.get_mut(&number)
            && let Some(pod) = &mut member.pod
        {
            pod.phase = match pod.phase {
                Phase::Running | Phase::Leaving if !member.silent => Phase::Leaving,
                _ => Phase::Terminating,
            };
        }
        self.update();
    }

    /// The eviction API. The disruption budget counts ready Pods by their label, without
    /// terminating ones.
    pub(crate) fn evict(&mut self, number: u64) -> bool {
        let counted = |world: &World, number: u64| {
            world.stays_up(number)
                && world.members[&number].pod.as_ref().is_some_and(|pod| pod.labelled_voter)
        };
        let ready = self.members.keys().filter(|number| counted(self, **number));
        let ready = ready.count();
        let must_stay = self.budget.unwrap_or_default() as usize;
        let left = ready - usize::from(counted(self, number));
        if left < must_stay {
            return false;
        }
        self.delete_pod(number);
        true
    }

    pub(crate) fn silence_node(&mut self, number: u64, unobserved: bool) {
        if let Some(member) = self.members.get_mut(&number) {
            member.silent = true;
            member.unobserved = unobserved;
        }
        self.update();
    }

    pub(crate) fn set_sickness(&mut self, number: u64, sickness: Option<Sickness>) {
        if let Some(member) = self.members.get_mut(&number) {
            member.sickness = sickness;
        }
        self.update();
    }

    pub(crate) fn node_returns(&mut self, number: u64) {
        if let Some(member) = self.members.get_mut(&number) {
            member.silent = false;
            member.unobserved = false;
        }
        self.update();
    }

    /// Evicts a Pod, and no node has capacity for it for a while.
    pub(crate) fn lose_capacity(&mut self, number: u64) {
        if let Some(member) = self.members.get_mut(&number) {
            member.no_capacity = true;
            member.pod = None;
        }
        self.update();
    }

    pub(crate) fn damage_disk(&mut self, number: u64) {
        if let Some(member) = self.members.get_mut(&number) {
            if let Some(pod) = &mut member.pod {
                pod.end();
            }
            let crashes = member.pod.as_ref().map(|pod| pod.phase) == Some(Phase::Crashing);
            if let Some(disk) = &mut member.volume {
                disk.damaged = true;
                disk.damage_shown |= crashes;
            }
        }
        self.update();
    }

    // ---- equivalent states

    /// Renumbers members from zero, reduces times to classes and drops history, so that states with
    /// the same future become equal.
    pub(crate) fn canonical(&self) -> World {
        let mut world = self.clone();
        let mut numbers: BTreeSet<u64> = self.members.keys().copied().collect();
        numbers.extend(self.config.keys().filter(|number| **number < ETCD));
        let begun = self.recorded.cluster_id.is_some();
        if !begun {
            numbers.extend(self.kept.keys());
        }
        if let Some(operation) = &self.recorded.operation {
            numbers.extend(operation.kind.members().into_iter().map(number));
        }
        if let Some(order) = &self.desired.recover {
            numbers.insert(number(&order.survivor));
        }
        let map: BTreeMap<u64, u64> = numbers.iter().copied().zip(0..).collect();
        let to = |old: u64| map.get(&old).copied().unwrap_or(old);
        world.members = self.members.iter().map(|(n, m)| (to(*n), m.clone())).collect();
        world.config = self.config.iter().map(|(n, p)| (to(*n), *p)).collect();
        world.leader = self.leader.map(to);
        world.alarms = self
            .alarms
            .iter()
            .filter(|(n, _)| self.config.contains_key(n))
            .map(|(n, kind)| (to(*n), *kind))
            .collect();
        world.kept = self.kept.iter().filter(|_| !begun).map(|(n, kept)| (to(*n), *kept)).collect();
        world.now = START_MS;
        let age = |then: u64| self.now.saturating_sub(then);
        let replace_after_ms = self.policy.replace_failed_after_ms;
        let replace_after_ms = replace_after_ms.unwrap_or(self.policy.operation_timeout_ms);
        world.quorum_since = self.quorum_since.map(|since| {
            if age(since) >= replace_after_ms { START_MS - 3 * HOUR } else { START_MS }
        });
        world.cut_off = self.cut_off.map(|since| match age(since) {
            age if age < self.policy.min_healthy_ms => START_MS,
            _ => START_MS - self.policy.min_healthy_ms,
        });
        for (number, member) in &mut world.members {
            let age = age(member.since);
            let class = match member.probed {
                _ if age < self.policy.min_healthy_ms => 0,
                ProbeResult::Good => 3 * HOUR,
                _ if age < replace_after_ms => self.policy.min_healthy_ms,
                _ => 3 * HOUR,
            };
            member.since = START_MS - class;
            let is_due = |since: u64| self.now.saturating_sub(since) >= replace_after_ms;
            let classed = |since| if is_due(since) { START_MS - 3 * HOUR } else { START_MS };
            member.failed_since = member.failed_since.map(classed);
            if let Some(node) = &mut member.leaving {
                node.since_ms = classed(node.since_ms);
            }
            // Only a shortage depends on it.
            member.has_node |= self.shortage.is_none();
            if let Some(pod) = &mut member.pod {
                let started = world.config.get(number).is_some_and(|peer| peer.started);
                pod.initial = match &pod.initial {
                    Some(initial) if !started => Some(initial.iter().map(|n| to(*n)).collect()),
                    _ => None,
                };
            }
        }
        world.moving = self.canonical_migration();
        world.failed = self.canonical_failures(&to);
        world.desired.generation = 1;
        if let Some(order) = &mut world.desired.recover {
            order.survivor = name(to(number(&order.survivor)));
        }
        let recorded = &mut world.recorded;
        recorded.member_number_next = map.len() as u64;
        recorded.operation_id_next = 1;
        recorded.replacements_ms.clear();
        if let Some(target) = &mut recorded.target {
            target.generation = 1;
        }
        if let Some(operation) = &mut recorded.operation {
            let overdue = self.now > operation.deadline_ms;
            operation.id = 0;
            operation.started_ms = START_MS - if overdue { HOUR } else { 0 };
            operation.deadline_ms = operation.started_ms + self.policy.operation_timeout_ms;
            rename(&mut operation.kind, &|old| name(to(number(old))));
        }
        world
    }

    /// Only rejected Pods, and whether their next attempt is due.
    fn canonical_failures(&self, to: &dyn Fn(u64) -> u64) -> Vec<FailedAction> {
        let mut failures: Vec<_> = self
            .failed
            .iter()
            .filter(|failed| failed.rejected)
            .filter(|failed| self.now.saturating_sub(failed.at_ms) < FAILED_KEPT_MS)
            .cloned()
            .collect();
        failures.retain_mut(|failed| {
            let age = self.now.saturating_sub(failed.at_ms);
            failed.at_ms = START_MS - if age == 0 { 0 } else { MINUTE };
            failed.failures = 1;
            let (Action::EnsurePod { name: member, .. }
            | Action::EnsureMemberObject { name: member, .. }) = &mut failed.action
            else {
                return false;
            };
            let old = number(member);
            *member = name(to(old));
            if let Action::EnsureMemberObject { number, .. } = &mut failed.action {
                *number = to(old);
            }
            if let Action::EnsurePod { membership, .. } = &mut failed.action {
                *membership = None;
            }
            let operation = self.recorded.operation.as_ref();
            let joins = |name: &str| {
                operation.is_some_and(|operation| operation.kind.members().contains(&name))
            };
            self.members.contains_key(&old) || joins(&name(old))
        });
        failures.sort_by_key(|failed| failed.action.to_string());
        failures.dedup();
        failures
    }

    /// The hash of a canonical state. It has 128 bits, so that a few million states have no
    /// collision.
    pub(crate) fn fingerprint(&self) -> u128 {
        let half = |salt: u8| {
            let mut hasher = std::collections::hash_map::DefaultHasher::new();
            salt.hash(&mut hasher);
            self.members.hash(&mut hasher);
            self.config.hash(&mut hasher);
            (&self.kept, &self.kept_pods, self.desired.orphans).hash(&mut hasher);
            (self.leader, &self.alarms, self.budget).hash(&mut hasher);
            self.quorum_since.hash(&mut hasher);
            (self.desired.replicas, &self.desired.revision).hash(&mut hasher);
            let recorded = &self.recorded;
            let target = recorded.target.as_ref();
            (target.map(|t| t.replicas), target.map(|t| &t.revision)).hash(&mut hasher);
            (recorded.cluster_id.is_some(), &recorded.recovery_done).hash(&mut hasher);
            let desired = &self.desired;
            let order = desired.recover.as_ref().map(|order| &order.survivor);
            (desired.paused, desired.deletion_requested, order).hash(&mut hasher);
            (desired.retention == Retention::Delete).hash(&mut hasher);
            (self.cut_off, self.gone, &self.moving, self.shortage).hash(&mut hasher);
            if desired.halts_after_first {
                (&desired.approved_revision, &recorded.current_revision).hash(&mut hasher);
            }
            for failed in &self.failed {
                (failed.action.to_string(), failed.at_ms).hash(&mut hasher);
            }
            recorded
                .operation
                .as_ref()
                .map(|o| (format!("{:?}", o.kind), o.deadline_ms))
                .hash(&mut hasher);
            u128::from(hasher.finish())
        };
        half(1) << 64 | half(2)
    }

    /// One line for a trace.
    pub(crate) fn line(&self) -> String {
        let mut words = Vec::new();
        for (number, member) in &self.members {
            let role = match self.config.get(number) {
                None => '-',
                Some(peer) => match (peer.role, peer.started) {
                    (Role::Voter, _) if self.leader == Some(*number) => '*',
                    (Role::Voter, _) => 'V',
                    (Role::Learner, true) => 'L',
                    (Role::Learner, false) => 'l',
                },
            };
            let pod = match member.pod.as_ref().map(|pod| pod.phase) {
                None => '_',
                Some(Phase::Pending) => 'p',
                Some(Phase::Stuck(_)) => '?',
                Some(Phase::Running) => 'R',
                Some(Phase::Crashing) => '!',
                Some(Phase::Leaving) => 'T',
                Some(Phase::Terminating) => 't',
                Some(Phase::Ended) => 'e',
            };
            let probed = match (member.probed, member.unobserved) {
                (_, true) => "~",
                (ProbeResult::Silent, _) => "s",
                (ProbeResult::Good, _) => "g",
                (ProbeResult::Bad, _) => "b",
            };
            let age = self.now.saturating_sub(member.since) / 1000;
            let silent = if member.silent { "/silent" } else { "" };
            let disk = if member.volume.is_none() { "/nodisk" } else { "" };
            let sick = member.sickness.map_or(String::new(), |sickness| format!("/{sickness:?}"));
            let leaving = if member.leaving.is_some() { "/leaving" } else { "" };
            let stop = if member.stop == Stop::No { "" } else { "/stop" };
            words.push(format!(
                "{number}:{role}{pod}{probed}{age}{silent}{disk}{sick}{leaving}{stop}"
            ));
        }
        for (number, peer) in self.config.range(ETCD..) {
            let process = self.process(*number).map(|process| process.probed);
            let leads = if self.leader == Some(*number) { "*" } else { "" };
            words.push(format!("{}:{leads}{:?}/{process:?}", name(*number), peer.role));
        }
        let operation = self.recorded.operation.as_ref();
        let operation = operation.map_or(String::new(), |o| format!(" [{}]", o.kind));
        format!(
            "{} want={}/{}{operation}",
            words.join(" "),
            self.desired.replicas,
            self.desired.revision
        )
    }
}

fn rename(kind: &mut OperationKind, to: &dyn Fn(&str) -> String) {
    match kind {
        OperationKind::Bootstrap { member }
        | OperationKind::RemoveMember { member }
        | OperationKind::GrowOffline { member }
        | OperationKind::RestartMember { member }
        | OperationKind::RollMember { member } => *member = to(member),
        OperationKind::AddMembers { members } => {
            for member in members {
                *member = to(member);
            }
        }
        OperationKind::ReplaceMember { old, new, .. } => {
            *old = to(old);
            *new = to(new);
        }
        OperationKind::RecoverQuorum { survivor, .. } => *survivor = to(survivor),
        OperationKind::Adopt { .. } | OperationKind::Wake => {}
    }
}

/// Events that need neither an action nor a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// A failure becomes visible.
    FailureObserved,
    /// A terminating Pod ends.
    Gone,
    /// A Pod starts, or fails to start.
    Starts,
    /// A learner has received the log.
    CatchesUp,
}

impl PodState {
    /// Its process ends by itself.
    pub(crate) fn end(&mut self) {
        self.phase = match self.phase {
            Phase::Running => Phase::Crashing,
            Phase::Leaving => Phase::Terminating,
            other => other,
        };
    }
}

impl Member {
    fn new(seed: bool, revision: &str, now: u64) -> Member {
        Member {
            seed,
            revision: revision.to_owned(),
            deletion_requested: false,
            last_role: None,
            last_version: None,
            data_intact: false,
            pod: None,
            volume: None,
            silent: false,
            kubelet_dead: false,
            hangs: false,
            sickness: None,
            node: None,
            zone: None,
            has_node: false,
            leaving: None,
            stop: Stop::No,
            lead_requested: false,
            failed_since: None,
            no_capacity: false,
            unobserved: false,
            caught_up: false,
            term: 2,
            probed: ProbeResult::Silent,
            since: now,
            db_size: 100,
            db_in_use: 100,
        }
    }
}

impl Disk {
    pub(crate) fn empty() -> Disk {
        Disk {
            recreated: false,
            phase: DiskPhase::Bound,
            written: false,
            damaged: false,
            damage_shown: false,
            size: size(VOLUME_BYTES),
            class: 0,
            released: false,
            cluster: OWN,
        }
    }
}
