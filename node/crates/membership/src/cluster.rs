//! The members of a cluster, and access to them from several threads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use backend::{View, Writer};
use parking_lot::RwLock;
use raftpb::ConfState;

use crate::{DowngradeInfo, Error, Member, MemberId, Version, cluster_id, member_id, store};

/// Default maximum number of learners (`--max-learners`). Each learner costs the leader a snapshot
/// and another copy of the log, so etcd allows only one.
pub const LEARNERS_MAX_DEFAULT: usize = 1;

/// The members of a cluster, its version and its downgrade state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    cluster_id: u64,
    local_id: MemberId,
    members: BTreeMap<MemberId, Member>,
    /// The members that were added by conf changes. The others come from the initial configuration,
    /// so that peers can be reached before the first entry is applied.
    stored: BTreeSet<MemberId>,
    removed: BTreeSet<MemberId>,
    conf_state: ConfState,
    version: Option<Version>,
    downgrade: DowngradeInfo,
    learners_max: usize,
}

impl Membership {
    /// Creates the members of a new cluster from its `--initial-cluster` (see
    /// [`parse_initial_cluster`](crate::parse_initial_cluster)) and token, with computed IDs.
    ///
    /// # Errors
    /// [`Error::SameId`].
    pub fn seed(
        initial: &BTreeMap<String, Vec<String>>,
        token: &str,
        learners_max: usize,
    ) -> Result<Membership, Error> {
        let mut members = BTreeMap::new();
        for (name, urls) in initial {
            let id = member_id(urls, token, None);
            let member =
                Member { id, peer_urls: urls.clone(), name: name.clone(), ..Member::default() };
            if id.0 == 0 || members.insert(id, member).is_some() {
                return Err(Error::SameId { name: name.clone(), id });
            }
        }
        Ok(Membership {
            cluster_id: cluster_id(members.keys().copied()),
            learners_max,
            ..Membership::from_members(members)
        })
    }

    /// Creates the membership from another member's response to `GET /members`, to join its
    /// cluster.
    #[must_use]
    pub fn of_remote(cluster_id: u64, members: Vec<Member>) -> Membership {
        let members = members.into_iter().map(|member| (member.id, member)).collect();
        Membership { cluster_id, ..Membership::from_members(members) }
    }

    /// Loads the membership from the database. `cluster_id` and `local_id` come from the WAL.
    /// A database that this process has not written needs [`Membership::reconcile`] afterwards.
    ///
    /// # Errors
    /// Invalid data in the membership buckets, or a read error.
    pub fn load(
        view: &View,
        cluster_id: u64,
        local_id: MemberId,
        learners_max: usize,
    ) -> Result<Membership, Error> {
        let (members, removed) = store::load_members(view)?;
        let conf_state = conf_state_of(members.values());
        Ok(Membership {
            cluster_id,
            local_id,
            stored: members.keys().copied().collect(),
            members,
            removed,
            conf_state,
            version: store::load_cluster_version(view)?,
            downgrade: store::load_downgrade(view)?.unwrap_or_default(),
            learners_max,
        })
    }

    /// This membership with other members, all of which count as added by conf changes.
    pub(crate) fn with_members(
        &self,
        members: BTreeMap<MemberId, Member>,
        removed: BTreeSet<MemberId>,
    ) -> Membership {
        Membership {
            stored: members.keys().copied().collect(),
            conf_state: conf_state_of(members.values()),
            members,
            removed,
            ..self.clone()
        }
    }

    fn from_members(members: BTreeMap<MemberId, Member>) -> Membership {
        Membership {
            cluster_id: 0,
            local_id: MemberId(0),
            members,
            stored: BTreeSet::new(),
            removed: BTreeSet::new(),
            conf_state: ConfState::default(),
            version: None,
            downgrade: DowngradeInfo::default(),
            learners_max: LEARNERS_MAX_DEFAULT,
        }
    }

    #[must_use]
    pub fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    /// This member's ID; zero until [`set_ids`](Membership::set_ids) is called.
    #[must_use]
    pub fn local_id(&self) -> MemberId {
        self.local_id
    }

    /// Sets this member's ID and the cluster's ID.
    pub fn set_ids(&mut self, local_id: MemberId, cluster_id: u64) {
        self.local_id = local_id;
        self.cluster_id = cluster_id;
    }

    /// All members, in ascending order of IDs.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    /// The member with this ID; `None` if it is not in the membership.
    #[must_use]
    pub fn member(&self, id: MemberId) -> Option<&Member> {
        self.members.get(&id)
    }

    /// The first member, by ID, with this name. Names are unique in an initial cluster, but later
    /// several members may publish the same name.
    #[must_use]
    pub fn member_by_name(&self, name: &str) -> Option<&Member> {
        self.members.values().find(|member| member.name == name)
    }

    /// All voters, in ascending order of IDs.
    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.values().filter(|member| !member.is_learner)
    }

    /// Whether the member with this ID was removed. Its ID can never be used again.
    #[must_use]
    pub fn is_removed(&self, id: MemberId) -> bool {
        self.removed.contains(&id)
    }

    /// The IDs of all removed members, in ascending order.
    pub fn removed(&self) -> impl Iterator<Item = MemberId> {
        self.removed.iter().copied()
    }

    /// Whether this member is a learner. False if it is not in the cluster.
    #[must_use]
    pub fn is_local_learner(&self) -> bool {
        self.member(self.local_id).is_some_and(|member| member.is_learner)
    }

    /// All peer URLs, sorted.
    #[must_use]
    pub fn peer_urls(&self) -> Vec<String> {
        let mut urls: Vec<String> =
            self.members().flat_map(|member| member.peer_urls.iter().cloned()).collect();
        urls.sort();
        urls
    }

    /// Raft's configuration as of the last applied entry, for snapshots.
    #[must_use]
    pub fn conf_state(&self) -> &ConfState {
        &self.conf_state
    }

    pub(crate) fn set_conf_state(&mut self, conf_state: ConfState) {
        self.conf_state = conf_state;
    }

    /// The cluster version; `None` until a leader has set one.
    #[must_use]
    pub fn version(&self) -> Option<&Version> {
        self.version.as_ref()
    }

    /// The state of a downgrade.
    #[must_use]
    pub fn downgrade(&self) -> &DowngradeInfo {
        &self.downgrade
    }

    /// The maximum number of learners.
    #[must_use]
    pub fn learners_max(&self) -> usize {
        self.learners_max
    }

    /// The limit that etcd members of this cluster apply, as far as it is known: etcd 3.5 has no
    /// flag for it, and later versions are assumed to have the flag of this member.
    #[must_use]
    pub fn learners_max_of_etcd(&self) -> usize {
        match &self.version {
            Some(version) if version.to_minor() == Version::new(3, 5) => LEARNERS_MAX_DEFAULT,
            _ => self.learners_max,
        }
    }

    /// Sets the cluster version and returns the previous one. The caller first checks that this
    /// server supports it ([`Version::can_serve`]).
    pub fn set_version(&mut self, version: Version, writer: &mut Writer) -> Option<Version> {
        store::save_cluster_version(writer, &version);
        self.version.replace(version)
    }

    /// Stores the target of a downgrade, or that there is none.
    pub fn set_downgrade(&mut self, info: DowngradeInfo, writer: &mut Writer) {
        store::save_downgrade(writer, &info);
        self.downgrade = info;
    }

    /// Sets the attributes that a member publishes after its start. Has no effect for a removed
    /// member.
    ///
    /// # Errors
    /// [`Error::UnknownMember`] if no conf change has added it here; nothing has changed then.
    pub fn set_attributes(
        &mut self,
        id: MemberId,
        name: String,
        client_urls: Vec<String>,
        writer: &mut Writer,
    ) -> Result<(), Error> {
        if self.is_removed(id) {
            return Ok(());
        }
        self.stored_member(id).ok_or(Error::UnknownMember(id))?;
        self.change_member(id, writer, |member| {
            member.name = name;
            member.client_urls = client_urls;
        });
        Ok(())
    }

    pub(crate) fn stored_member(&self, id: MemberId) -> Option<&Member> {
        self.stored.get(&id).and_then(|id| self.members.get(id))
    }

    pub(crate) fn stored_members(&self) -> impl Iterator<Item = &Member> {
        self.stored.iter().filter_map(|id| self.members.get(id))
    }

    pub(crate) fn insert_stored(&mut self, member: Member) {
        self.stored.insert(member.id);
        self.members.insert(member.id, member);
    }

    pub(crate) fn remove_stored(&mut self, id: MemberId) {
        self.stored.remove(&id);
        self.members.remove(&id);
        self.removed.insert(id);
    }

    /// Changes a member and saves it. Returns whether the member exists.
    pub(crate) fn change_member(
        &mut self,
        id: MemberId,
        writer: &mut Writer,
        change: impl FnOnce(&mut Member),
    ) -> bool {
        let Some(member) = self.members.get_mut(&id) else {
            return false;
        };
        change(member);
        store::save_member(writer, member);
        self.stored.insert(id);
        true
    }

    pub(crate) fn replace_members(&mut self, members: BTreeMap<MemberId, Member>) {
        self.members = members;
    }
}

fn conf_state_of<'a>(members: impl Iterator<Item = &'a Member>) -> ConfState {
    let mut state = ConfState::default();
    for member in members {
        let ids = if member.is_learner { &mut state.learners } else { &mut state.voters };
        ids.push(member.id.0);
    }
    state
}

/// The membership, shared between threads. Readers get an immutable snapshot of it; the applier,
/// the only writer after the start, replaces it.
#[derive(Debug)]
pub struct Cluster {
    current: RwLock<Arc<Membership>>,
}

impl Cluster {
    #[must_use]
    pub fn new(membership: Membership) -> Cluster {
        Cluster { current: RwLock::new(Arc::new(membership)) }
    }

    /// Returns the current membership.
    #[must_use]
    pub fn get(&self) -> Arc<Membership> {
        Arc::clone(&self.current.read())
    }

    /// Changes the membership. Readers see either the whole change or nothing of it.
    pub fn update<R>(&self, change: impl FnOnce(&mut Membership) -> R) -> R {
        change(Arc::make_mut(&mut self.current.write()))
    }

    /// Replaces the membership, for example by that of a received snapshot.
    pub fn replace(&self, membership: Membership) {
        *self.current.write() = Arc::new(membership);
    }
}
