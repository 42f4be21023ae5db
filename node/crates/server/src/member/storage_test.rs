//! The test before a membership change: can the members that are connected store entries?
//!
//! ```text
//!   probe entry ─▶ the log of each member ─┬─ this member leads: its matched index grows
//!                                          └─ an etcd leads: it serves a linearizable read
//!   POST /quorate/disks ─▶ each Quorate member writes its log and its database
//! ```
//!
//! The probe is the entry of `etcdctl alarm list`. It changes nothing on any version of etcd or
//! Quorate, and needs no permission when it is applied. The test ends as soon as every member has
//! passed, so it costs a healthy cluster one write.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use api::etcdserverpb as pb;
use quorum::{DISK_TEST_TIME_MAX, Fault, LOG_STALL_MIN};
use raftnode::Status;
use raftpb::MemberId;
use raftpb::conf::Change;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::loops::disks::TEST_PAUSE;
use crate::loops::raft_client::RaftClient;
use crate::member::Member;
use crate::reconfig_check::terms::Tested;
use crate::state::progress::RaftProgress;

/// The running tests of the members.
type Tests = JoinSet<(MemberId, Option<Fault>)>;

impl Member {
    /// Tests the members on which a change depends.
    ///
    /// # Errors
    ///
    /// `not leader` if the leader has changed meanwhile, or the reason why raft has dropped the
    /// probe.
    pub(crate) async fn test_members(
        &self,
        raft_client: &RaftClient,
        change: &Change,
    ) -> Result<Tested, api::Error> {
        let term = self.progress.term();
        let members = self.reconfig_checker.members_to_test(change);
        let optional = self.reconfig_checker.removable_in_any_state(change);
        let faults = if self.progress.is_leader() {
            self.test_as_leader(raft_client, term, &members, optional).await?
        } else {
            self.test_as_follower(raft_client, &members, optional).await
        };
        if self.progress.term() != term {
            return Err(api::Error::NotLeader);
        }
        let ended = Instant::now();
        Ok(Tested { ended, faults })
    }

    async fn test_as_leader(
        &self,
        raft_client: &RaftClient,
        term: u64,
        members: &[MemberId],
        optional: Option<MemberId>,
    ) -> Result<BTreeMap<MemberId, Option<Fault>>, api::Error> {
        let mut tests = Tests::new();
        if members == [self.id] {
            self.start_test(&mut tests, self.id, async { true });
            return Ok(collect(tests, None).await);
        }
        let _every_turn = self.progress.publish_every_turn();
        let before = self.progress.status();
        let known_index = before.last_index.max(self.progress.committed());
        for &id in members {
            let log = matched_grows(self.progress.clone(), id, before.clone(), known_index);
            self.start_test(&mut tests, id, log);
        }
        let probe = raft_client.propose_here(probe(), usize::MAX, term);
        // A probe that is not applied in time is no error: the tests show which members are at
        // fault.
        let proposed = async {
            match timeout(LOG_STALL_MIN, probe).await {
                Ok(Err(error)) => Err(error),
                Ok(Ok(_)) | Err(_) => Ok(()),
            }
        };
        let collected = async { Ok(collect(tests, optional).await) };
        let ((), faults) = tokio::try_join!(proposed, collected)?;
        Ok(faults)
    }

    /// A follower does not see the acknowledgements of the others. But a member that serves a
    /// linearizable read after the probe is committed has stored it.
    async fn test_as_follower(
        &self,
        raft_client: &RaftClient,
        members: &[MemberId],
        optional: Option<MemberId>,
    ) -> BTreeMap<MemberId, Option<Fault>> {
        let probe = raft_client.propose(probe(), usize::MAX);
        // The probe may wait for a sync that is running, and then for its own.
        if !matches!(timeout(2 * LOG_STALL_MIN, probe).await, Ok(Ok(_))) {
            let own = Fault::of(&self.own_errors(false).await, false);
            let mut faults: BTreeMap<_, _> =
                members.iter().map(|id| (*id, Some(Fault::Untested))).collect();
            faults.insert(self.id, own);
            return faults;
        }
        let mut tests = Tests::new();
        for &id in members {
            if id == self.id {
                self.start_test(&mut tests, id, async { true });
            } else {
                let log = self.peers.has_stored_committed(id, LOG_STALL_MIN);
                self.start_test(&mut tests, id, log);
            }
        }
        collect(tests, optional).await
    }

    /// Starts the test of one member, which ends with its first fault.
    fn start_test(
        &self,
        tests: &mut Tests,
        id: MemberId,
        log_advances: impl Future<Output = bool> + Send + 'static,
    ) {
        let own = (id == self.id).then(|| (self.disks.clone(), self.verdict().errors()));
        let peer_disks = self.peers.test_disks(id, DISK_TEST_TIME_MAX);
        // The vote of a damaged member can count, so its other tests must still run.
        let is_final = |fault: &Fault| !fault.is_damage();
        let disks = async move {
            let errors = match own {
                Some((_, known))
                    if Fault::of(&known, false).is_some_and(|fault| is_final(&fault)) =>
                {
                    known
                }
                Some((disks, known)) => [disks.test().await, known].concat(),
                None => peer_disks.await,
            };
            let fault = Fault::of(&errors, false);
            fault.filter(is_final).map_or(Ok(fault), Err)
        };
        let log = async move { Fault::of(&[], !log_advances.await).map_or(Ok(()), Err) };
        tests.spawn(async move {
            let tested = tokio::try_join!(disks, log);
            (id, tested.map_or_else(Some, |(damage, ())| damage))
        });
    }
}

fn probe() -> pb::InternalRaftRequest {
    let list_alarms = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Get as i32,
        ..Default::default()
    };
    pb::InternalRaftRequest { alarm: Some(list_alarms), ..Default::default() }
}

/// Waits for the results. The result of `optional` is only awaited if another member has a fault.
async fn collect(
    mut tests: Tests,
    optional: Option<MemberId>,
) -> BTreeMap<MemberId, Option<Fault>> {
    let mut faults = BTreeMap::new();
    while let Some(result) = tests.join_next().await {
        if let Ok((id, fault)) = result {
            faults.insert(id, fault);
        }
        if let Some(optional) = optional
            && tests.len() == 1
            && !faults.contains_key(&optional)
            && faults.values().all(Option::is_none)
        {
            faults.insert(optional, None);
            break;
        }
    }
    faults
}

/// Whether the log of a member advances, as its leader sees it: it acknowledges an entry after
/// `known_index`, or, if it is behind, any further entry. `before` is the last status before the
/// test.
async fn matched_grows(
    progress: Arc<RaftProgress>,
    id: MemberId,
    before: Arc<Status>,
    known_index: u64,
) -> bool {
    let deadline = Instant::now() + LOG_STALL_MIN;
    let mut first = None;
    loop {
        let is_late = Instant::now() >= deadline;
        let status = progress.status();
        let member = status.members.iter().find(|member| member.id == id);
        let matched = member.map_or(0, |member| member.matched);
        // `before` may be a tick old: growth since then may be older than the test.
        let is_new = !Arc::ptr_eq(&status, &before);
        if is_new && (matched > known_index || matched > *first.get_or_insert(matched)) {
            return true;
        }
        if is_late {
            return false;
        }
        tokio::time::sleep(TEST_PAUSE).await;
    }
}
