//! The workload of keys: ranges at present and past revisions, puts, deletes and transactions.

use api::Error;
use api::etcdserverpb as pb;
use api::etcdserverpb::compare::{CompareResult, TargetUnion};
use api::etcdserverpb::request_op::Request as Op;
use api::etcdserverpb::response_op::Response as OpResponse;
use api::mvccpb::KeyValue;
use bytes::Bytes;
use platform::Rng;

use super::requests::{self, KEYS_BEGIN, KEYS_END, any_key, key};
use super::{Context, Workload};
use crate::calls::{Reply, Request, Response};
use crate::settings::pick;
use crate::violation::Checked;

#[derive(Default)]
pub(super) struct Keys {
    /// The last pair that it has read, for a compare-and-swap.
    read: Option<KeyValue>,
    only_puts: bool,
}

impl Workload for Keys {
    fn next(&mut self, context: &mut Context<'_>) -> Option<Request> {
        Some(Request::Kv(match context.rng.below(20) {
            _ if self.only_puts => put(any_key(context), context),
            0..5 => Op::RequestRange(range(context)),
            5 => Op::RequestRange(pb::RangeRequest { serializable: true, ..range(context) }),
            6 => Op::RequestRange(past_range(context)),
            7 => requests::txn(comparison(context), Vec::new(), Vec::new()),
            8 => {
                let ranges = [range(context), past_range(context)].map(Op::RequestRange);
                requests::txn(comparison(context), ranges.to_vec(), Vec::new())
            }
            9..13 => put(any_key(context), context),
            13 => {
                let (begin, end) = keys(context);
                requests::delete(begin, end, context.rng.one_in(2))
            }
            14..17 => self.swap(context),
            _ => {
                let mut unchanged: Vec<u64> = (0..context.settings.keys).collect();
                txn(&mut unchanged, context)
            }
        }))
    }

    fn on_reply(&mut self, reply: &Reply, context: &mut Context<'_>) -> Checked<u64> {
        match reply {
            Ok(Response::Kv(_, OpResponse::ResponseRange(range))) => {
                self.read = range.kvs.first().cloned();
            }
            Ok(Response::Kv(_, OpResponse::ResponseTxn(txn))) => {
                context.counters.reach(if txn.succeeded { "txn succeeded" } else { "txn failed" });
            }
            Err(Error::Compacted) => context.counters.reach("read of a compacted revision"),
            _ => {}
        }
        Ok(context.think_us())
    }
}

impl Keys {
    pub(super) fn for_burst(only_puts: bool) -> Keys {
        Keys { read: None, only_puts }
    }

    /// An update as Kubernetes makes it.
    fn swap(&mut self, context: &mut Context<'_>) -> Op {
        let read = self.read.take();
        let (key, revision) =
            read.map_or_else(|| (any_key(context), 0), |kv| (kv.key, kv.mod_revision));
        let operand = TargetUnion::ModRevision(revision);
        let is_unchanged = requests::compare(key.clone(), CompareResult::Equal, operand);
        let get = Op::RequestRange(requests::range(key.clone(), Bytes::new()));
        requests::txn(is_unchanged, vec![put(key, context)], vec![get])
    }
}

/// A transaction that changes only keys from `unchanged`, each at most once, as the API requires.
fn txn(unchanged: &mut Vec<u64>, context: &mut Context<'_>) -> Op {
    let success = branch(unchanged, context);
    let failure = branch(unchanged, context);
    requests::txn(comparison(context), success, failure)
}

fn branch(unchanged: &mut Vec<u64>, context: &mut Context<'_>) -> Vec<Op> {
    let mut ops = Vec::new();
    for _ in 0..=context.rng.below(3) {
        if unchanged.is_empty() {
            break;
        }
        let key = key(unchanged.swap_remove(context.rng.below(unchanged.len() as u64) as usize));
        ops.push(match context.rng.below(12) {
            0..6 => put(key, context),
            6..8 => requests::delete(key, Bytes::new(), context.rng.one_in(2)),
            8 | 9 => Op::RequestRange(range(context)),
            10 => Op::RequestRange(past_range(context)),
            _ => txn(unchanged, context),
        });
    }
    ops
}

fn comparison(context: &mut Context<'_>) -> pb::Compare {
    let operand = match context.rng.below(5) {
        0 => TargetUnion::Version(context.rng.below(4) as i64),
        1 => TargetUnion::CreateRevision(context.recent_revision(100)),
        2 => TargetUnion::ModRevision(context.recent_revision(20)),
        3 => TargetUnion::Value(requests::value(context, 0)),
        _ => TargetUnion::Lease(0),
    };
    use CompareResult::{Equal, Greater, Less, NotEqual};
    let result = pick(context.rng, &[Equal, Greater, Less, NotEqual]);
    let (begin, range_end) = keys(context);
    pb::Compare { range_end, ..requests::compare(begin, result, operand) }
}

fn put(key: Bytes, context: &mut Context<'_>) -> Op {
    let padding = if context.rng.one_in(20) { 2000 } else { 10 };
    Op::RequestPut(pb::PutRequest {
        key,
        value: requests::value(context, padding),
        prev_kv: context.rng.one_in(4),
        ignore_lease: context.rng.one_in(16),
        ..Default::default()
    })
}

fn range(context: &mut Context<'_>) -> pb::RangeRequest {
    let (begin, end) = keys(context);
    pb::RangeRequest {
        limit: pick(context.rng, &[0, 0, 2]),
        count_only: context.rng.one_in(10),
        ..requests::range(begin, end)
    }
}

/// The revision may be compacted, or not exist yet.
fn past_range(context: &mut Context<'_>) -> pb::RangeRequest {
    pb::RangeRequest { revision: context.recent_revision(60) + 2, ..range(context) }
}

/// Mostly one key, sometimes a few, rarely all.
fn keys(context: &mut Context<'_>) -> (Bytes, Bytes) {
    let first = context.rng.below(context.settings.keys);
    match context.rng.below(16) {
        0 => (KEYS_BEGIN, KEYS_END),
        1..4 => (key(first), key(first + 3)),
        _ => (key(first), Bytes::new()),
    }
}
