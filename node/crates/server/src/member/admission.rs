//! Lets a client's put or transaction wait for its turn, or refuses it, by the rules of [`overload`].
//!
//! Other requests never wait here: deletions, compactions, leases and alarms end an overload.

use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::request_op::Request;
use apply::quota;
use overload::{Flow, Place, Stage, Turn, Window};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::loops::raft_client::Reply;
use crate::member::{Member, was_applied};
use crate::state::space::Put;

/// The text of the error stays etcd's, because clients compare it.
const SHED_REASON: &str = "the write has waited behind more writes than the cluster applies in a second; repeat it later, and find the busiest client with `quorate top`";

/// The window, in which a write waits for a message with its turn.
pub(crate) type Turns = Mutex<Window<oneshot::Sender<Turn>>>;

/// What is known of a request before it is encoded.
pub(super) enum Admission {
    /// It may be proposed now; a request without puts needs no turn.
    Granted(Option<Turn>),
    Pending(Write),
}

pub(super) struct Write {
    flow: Flow,
    bytes: u64,
    puts: Vec<Put>,
}

/// Takes a write out of the queue, also if its client leaves.
struct Waiting<'a>(&'a Turns, Place);

impl Member {
    /// The prefixes that fill the database or are refused, as this member sees them.
    pub fn prefix_stages(&self) -> Vec<(Vec<u8>, Stage)> {
        self.space.stages(&self.state.get(), self.clock.now())
    }

    /// The usual write gets its turn here, without an allocation.
    pub(super) fn begin_admission(&self, request: &pb::InternalRaftRequest) -> Admission {
        let mut bytes = 0;
        let mut largest: Option<&pb::PutRequest> = None;
        visit_puts(request, &mut |put, _| {
            bytes += quota::put_cost(put);
            largest = largest.filter(|other| other.value.len() >= put.value.len()).or(Some(put));
        });
        let Some(largest) = largest else {
            return Admission::Granted(None);
        };
        let user = request.header.as_ref().map_or("", |header| &header.username);
        let flow = Flow::of(user, &largest.key);
        if !self.space.is_active() {
            let now = self.started.elapsed();
            if let Some(turn) = self.turns.lock().enter(now, flow, bytes) {
                return Admission::Granted(Some(turn));
            }
        }
        let mut puts = Vec::new();
        visit_puts(request, &mut |put, conditions| {
            let needs_key = conditions.iter().any(|compare| requires(compare, &put.key));
            puts.push(Put { key: put.key.clone(), bytes: quota::put_cost(put), needs_key });
        });
        Admission::Pending(Write { flow, bytes, puts })
    }

    /// Begins the proposal of a write when it is admitted. If the cluster is stalled, the wait counts
    /// for its timeout. Otherwise it does not, because load must not cause `Unavailable`.
    pub(super) async fn in_turn(
        &self,
        write: Write,
        proposal: impl Future<Output = Reply>,
    ) -> Reply {
        let deadline = tokio::time::Instant::now() + self.config.raft.request_timeout();
        let turn = self.admit_write(write).await?;
        let is_stalled = || self.turns.lock().is_stalled(self.started.elapsed());
        let stalled = async {
            // A write that has hardly waited gets the more exact error of its own timeout.
            tokio::time::sleep_until(deadline + overload::POLL_INTERVAL).await;
            while !is_stalled() {
                tokio::time::sleep(overload::POLL_INTERVAL).await;
            }
        };
        let reply = tokio::select! {
            biased;
            reply = proposal => reply,
            () = stalled => Err(api::Error::Timeout),
        };
        self.end_turn(&turn, was_applied(&reply));
        reply
    }

    /// Applies the limits of the write's prefixes, and waits for room in the window.
    async fn admit_write(&self, write: Write) -> Result<Turn, api::Error> {
        let is_paced = self.pace(&write).await?;
        let now = self.started.elapsed();
        if let Some(turn) = self.turns.lock().enter(now, write.flow, write.bytes) {
            return Ok(turn);
        }
        let turn = self.wait_for_turn(&write).await?;
        let rest = turn.begins.saturating_sub(self.started.elapsed());
        if !rest.is_zero() {
            tokio::time::sleep(rest).await;
        }
        // The queue can hold more than the room that a new limit has reserved.
        if !is_paced && let Err(error) = self.pace(&write).await {
            self.end_turn(&turn, false);
            return Err(error);
        }
        Ok(turn)
    }

    /// Passes the room of a finished write to those that wait.
    pub(super) fn end_turn(&self, turn: &Turn, was_applied: bool) {
        let now = self.started.elapsed();
        let mut window = self.turns.lock();
        if was_applied {
            window.applied(now, turn);
        } else {
            window.failed(turn);
        }
        grant(&mut window, now);
    }

    /// Returns whether a limit has applied to the write.
    async fn pace(&self, write: &Write) -> Result<bool, api::Error> {
        if !self.space.is_active() {
            return Ok(false);
        }
        let admitted = self.space.admit(&self.state.get(), self.clock.now(), &write.puts);
        let wait = admitted.map_err(|refusal| {
            self.stats.writes_limited.inc();
            api::Error::Exhausted(refusal.to_string().into())
        })?;
        if let Some(wait) = wait.filter(|wait| !wait.is_zero()) {
            tokio::time::sleep(wait).await;
        }
        Ok(wait.is_some())
    }

    async fn wait_for_turn(&self, write: &Write) -> Result<Turn, api::Error> {
        let began = self.started.elapsed();
        let (sender, mut receiver) = oneshot::channel();
        let place = self.turns.lock().wait(write.flow, write.bytes, sender);
        let _waiting = Waiting(&self.turns, place);
        loop {
            let now = self.started.elapsed();
            let (is_shed, is_stalled) = {
                let mut window = self.turns.lock();
                grant(&mut window, now);
                if let Ok(turn) = receiver.try_recv() {
                    return Ok(turn);
                }
                (window.sheds(now, began), window.is_stalled(now))
            };
            let is_late = now >= began + self.config.raft.request_timeout();
            if is_late && is_stalled {
                return Err(api::Error::Timeout);
            }
            // Never `Unavailable` for load, after which clients would repeat the request at once.
            if is_late || is_shed {
                self.stats.writes_shed.inc();
                return Err(api::Error::TooManyRequests.with_reason(SHED_REASON));
            }
            if let Ok(turn) = tokio::time::timeout(overload::POLL_INTERVAL, &mut receiver).await {
                return turn.map_err(|_| api::Error::Stopped);
            }
        }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.lock().leave(self.1);
    }
}

fn grant(window: &mut Window<oneshot::Sender<Turn>>, now: Duration) {
    while let Some((waiter, turn)) = window.next(now) {
        if let Err(turn) = waiter.send(turn) {
            window.failed(&turn);
        }
    }
}

/// Whether a comparison is that of an update in Kubernetes, which fails if the key is missing. Its
/// client must get that result, and no refusal of a new key.
fn requires(compare: &pb::Compare, key: &[u8]) -> bool {
    compare.key == key
        && compare.range_end.is_empty()
        && compare.result() == pb::compare::CompareResult::Equal
        && compare.target() == pb::compare::CompareTarget::Mod
        && matches!(compare.target_union, Some(pb::compare::TargetUnion::ModRevision(1..)))
}

/// Receives a put, and the comparisons that must hold for its branch.
type Visit<'a, 'v> = &'v mut dyn FnMut(&'a pb::PutRequest, &[pb::Compare]);

/// Visits the puts of both branches, because the entry has both and either may be applied.
fn visit_puts<'a>(request: &'a pb::InternalRaftRequest, visit: Visit<'a, '_>) {
    if let Some(put) = &request.put {
        visit(put, &[]);
    }
    if let Some(txn) = &request.txn {
        visit_txn(txn, visit);
    }
}

fn visit_txn<'a>(txn: &'a pb::TxnRequest, visit: Visit<'a, '_>) {
    for (operations, conditions) in [(&txn.success, &txn.compare[..]), (&txn.failure, &[])] {
        for operation in operations {
            match &operation.request {
                Some(Request::RequestPut(put)) => visit(put, conditions),
                Some(Request::RequestTxn(nested)) => visit_txn(nested, visit),
                _ => {}
            }
        }
    }
}
