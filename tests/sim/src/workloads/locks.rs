//! The workload of a lock, by the Lock service or by the recipe of etcd's clients: each contender creates a key with its
//! lease, and the key with the lowest create revision holds the lock.
//!
//! ```text
//! new lease ─┬─▶ enqueue ─▶ wait ──────┬─▶ hold: write under the lock ─▶ unlock, revoke, or crash ─┐
//!     ▲      └─▶ Lock ─▶ read the key ─┘                                                           │
//!     └────────────────────────────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! Each attempt has a new lease and so a new key, which no late request of an earlier one deletes.

use api::etcdserverpb as pb;
use api::etcdserverpb::compare::{CompareResult, TargetUnion};
use api::etcdserverpb::range_request::{SortOrder, SortTarget};
use api::etcdserverpb::request_op::Request as Op;
use api::etcdserverpb::response_op::Response as OpResponse;
use bytes::Bytes;
use platform::Rng;

use super::leases::Session;
use super::{Context, Workload, requests};
use crate::SECOND_US;
use crate::calls::{LOCK, Reply, Request, Response};
use crate::violation::Checked;

/// The range of the keys of the lock, and of the data that it protects.
pub(super) const BEGIN: Bytes = Bytes::from_static(b"lock");
pub(super) const END: Bytes = Bytes::from_static(b"locl");

/// Longest time between two reads of a waiting contender, and two writes of a holder.
const PAUSE_US: u64 = SECOND_US;

#[derive(Default)]
pub(super) struct Contender {
    session: Session,
    stage: Stage,
    uses_service: bool,
}

#[derive(Clone, Copy, Default)]
enum Stage {
    #[default]
    Enqueuing,
    Waiting,
    /// The Lock service has granted the lock. The client needs the revision of its key.
    Granted,
    /// With the create revision of its key.
    Holding(i64),
}

impl Workload for Contender {
    fn next(&mut self, context: &mut Context<'_>) -> Option<Request> {
        if let Stage::Holding(token) = self.stage
            && context.rng.one_in(3)
            && let Some(request) = self.stop_holding(token, context)
        {
            return Some(request);
        }
        if let Some(request) = self.session.due_request(context) {
            if matches!(request, Request::LeaseGrant { .. }) {
                self.uses_service = context.rng.one_in(2);
            }
            return Some(request);
        }
        Some(Request::Kv(match self.stage {
            Stage::Enqueuing if self.uses_service => {
                return Some(Request::Lock(self.session.lease));
            }
            Stage::Granted => Op::RequestRange(requests::range(self.key(), Bytes::new())),
            Stage::Enqueuing => {
                self.if_created_at(0, requests::put(self.key(), Bytes::new(), self.session.lease))
            }
            Stage::Waiting => Op::RequestRange(pb::RangeRequest {
                sort_target: SortTarget::Create.into(),
                sort_order: SortOrder::Ascend.into(),
                limit: 1,
                ..requests::range("lock/".into(), "lock0".into())
            }),
            Stage::Holding(token) => {
                let value = requests::value(context, 0);
                self.if_created_at(token, requests::put("locked".into(), value, 0))
            }
        }))
    }

    fn on_reply(&mut self, reply: &Reply, context: &mut Context<'_>) -> Checked<u64> {
        self.session.on_reply(reply, context);
        let Ok(response) = reply else {
            return Ok(context.think_us());
        };
        match (self.stage, response) {
            _ if self.session.until_us == 0 => self.stage = Stage::Enqueuing,
            (Stage::Enqueuing, Response::Kv(..)) => self.stage = Stage::Waiting,
            (Stage::Enqueuing, Response::Done) => {
                context.counters.reach("lock granted by the service");
                self.stage = Stage::Granted;
                return Ok(0);
            }
            (
                Stage::Waiting | Stage::Granted,
                Response::Kv(_, OpResponse::ResponseRange(range)),
            ) => {
                if let Some(oldest) = range.kvs.first().filter(|kv| kv.key == self.key()) {
                    context.counters.reach("lock acquired");
                    self.stage = Stage::Holding(oldest.create_revision);
                } else {
                    context.counters.reach("lock contended");
                }
            }
            _ => {}
        }
        if let Stage::Holding(token) = self.stage {
            context.properties.lock.hold(token, context.now_us, self.session.until_us)?;
        }
        let is_enqueuing = matches!(self.stage, Stage::Enqueuing);
        Ok(if is_enqueuing { context.think_us() } else { context.rng.below(PAUSE_US) })
    }
}

impl Contender {
    /// Without a request the client crashes. It then keeps the lock until its lease ends.
    fn stop_holding(&mut self, token: i64, context: &mut Context<'_>) -> Option<Request> {
        self.stage = Stage::Enqueuing;
        let revoke = self.session.revoke();
        if context.rng.one_in(5) {
            context.counters.reach("lock abandoned");
            return None;
        }
        context.properties.lock.release(token);
        let unlock = Request::Kv(requests::delete(self.key(), Bytes::new(), false));
        Some(if context.rng.one_in(2) { revoke } else { unlock })
    }

    fn if_created_at(&self, revision: i64, op: Op) -> Op {
        let operand = TargetUnion::CreateRevision(revision);
        let compare = requests::compare(self.key(), CompareResult::Equal, operand);
        requests::txn(compare, vec![op], Vec::new())
    }

    fn key(&self) -> Bytes {
        format!("{LOCK}/{:x}", self.session.lease).into()
    }
}
