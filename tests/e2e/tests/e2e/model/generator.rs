//! Generates requests over few keys, so that they meet the keys, leases and permissions of earlier
//! ones. Revisions and limits include zero, negative, compacted, future and extreme numbers.

use ::fuzz::{Rng as _, SeededRng, pick};
use api::authpb::Permission;
use api::etcdserverpb as pb;
use bytes::Bytes;
use pb::compare::{CompareTarget, TargetUnion};
use pb::request_op::Request as Op;

use super::request::{Caller, ROLES, Request};
use super::store::Model;
use crate::api::calls::op;

/// In ascending order. A range stream has ten of them in its first chunk.
#[rustfmt::skip]
const KEYS: [&[u8]; 20] = [
    b"\0", b"a", b"a\0", b"a\0\0", b"ab", b"a\xff", b"b", b"b/1", b"b/2", b"b0", b"c", b"d", b"e", b"f",
    b"g", b"h", b"i", b"j", b"\xff", b"\xff\xff",
];

const VALUES: [&str; 5] = ["", "x", "xx", "y", "z"];

const LEASES: [i64; 3] = [1, 2, -3];

/// etcd keeps the order of at most twelve permissions, which the model of its grants needs.
const PERMISSIONS_MAX: usize = 8;

/// Levels of transactions.
const DEPTH_MAX: usize = 3;

pub(super) enum Step {
    Call(Request),
    Watch(pb::WatchCreateRequest),
}

pub(super) struct Generator {
    rng: SeededRng,
    revision: i64,
    compacted: i64,
    /// Undocumented: the permission for a range without keys. So only `root` sends one.
    may_be_empty: bool,
}

impl Generator {
    pub(super) fn new(seed: u64) -> Generator {
        Generator { rng: SeededRng::new(seed), revision: 1, compacted: -1, may_be_empty: true }
    }

    pub(super) fn step(&mut self, model: &Model) -> (Caller, Step) {
        let caller = match self.rng.below(20) {
            0 => Caller::WithoutLogin,
            1..10 => Caller::User,
            _ => Caller::Root,
        };
        self.revision = model.revision();
        self.compacted = model.compacted;
        self.may_be_empty = model.permissions.check_root(caller).is_ok();
        let role = *pick(&mut self.rng, &ROLES);
        let lease = *pick(&mut self.rng, &LEASES);
        let request = match self.rng.below(100) {
            0..20 => Request::Range(self.range()),
            20..25 => Request::RangeStream(self.stream()),
            25..50 => Request::Put(self.put()),
            50..52 => Request::Delete(self.delete()),
            52..78 => Request::Txn(self.txn(1)),
            78 => Request::Txn(self.siblings()),
            79..81 => Request::Compact(self.any_revision()),
            81..84 => Request::LeaseGrant(lease),
            84 => Request::LeaseRevoke(lease),
            85..87 => Request::LeaseKeys(lease),
            87..94 => self.change_role(role, model.permissions.of_role(role)),
            94..96 => Request::RoleGet(role),
            _ => return (caller, Step::Watch(self.watch())),
        };
        (caller, Step::Call(request))
    }

    fn range(&mut self) -> pb::RangeRequest {
        let (key, range_end) = self.keys(4);
        pb::RangeRequest {
            key,
            range_end,
            revision: self.rarely(3, Self::any_revision),
            limit: *pick(&mut self.rng, &[0, 0, 0, 1, 1, 2, 3, 10, 11, -1, i64::MAX, i64::MIN]),
            sort_order: *pick(&mut self.rng, &[0, 0, 1, 2]),
            sort_target: self.rng.below(5) as i32,
            serializable: self.rng.one_in(4),
            keys_only: self.rng.one_in(4),
            count_only: self.rng.one_in(10),
            min_mod_revision: self.rarely(12, Self::any_revision),
            max_mod_revision: self.rarely(12, Self::any_revision),
            min_create_revision: self.rarely(12, Self::any_revision),
            max_create_revision: self.rarely(12, Self::any_revision),
        }
    }

    /// Mostly with the options that a stream supports.
    fn stream(&mut self) -> pb::RangeRequest {
        let mut range = self.range();
        if !self.rng.one_in(4) {
            range.sort_order = 0;
        }
        if self.rng.one_in(2) {
            range.sort_target = 0;
        }
        range
    }

    fn put(&mut self) -> pb::PutRequest {
        let ignore_value = self.rng.one_in(15);
        let ignore_lease = self.rng.one_in(15);
        pb::PutRequest {
            key: self.key(),
            value: self.rarely(if ignore_value { 8 } else { 1 }, Self::value),
            lease: self.rarely(5, |this| *pick(&mut this.rng, &LEASES)),
            prev_kv: self.rng.one_in(3),
            ignore_value,
            ignore_lease,
        }
    }

    /// Mostly of one key, so that the store stays filled.
    fn delete(&mut self) -> pb::DeleteRangeRequest {
        let (key, mut range_end) = self.keys(2);
        if !self.rng.one_in(3) {
            range_end = Bytes::new();
        }
        pb::DeleteRangeRequest { key, range_end, prev_kv: self.rng.one_in(2) }
    }

    fn txn(&mut self, depth: usize) -> pb::TxnRequest {
        let is_read_only = self.rng.one_in(5);
        pb::TxnRequest {
            compare: (0..self.rng.below(3)).map(|_| self.compare()).collect(),
            success: self.branch(depth, is_read_only),
            failure: self.branch(depth, is_read_only),
        }
    }

    fn branch(&mut self, depth: usize, is_read_only: bool) -> Vec<pb::RequestOp> {
        let mut ops = Vec::new();
        for _ in 0..self.rng.below(4) {
            ops.push(op(match self.rng.below(10) {
                0..4 if !is_read_only => Op::RequestPut(self.put()),
                4 if !is_read_only => Op::RequestDeleteRange(self.delete()),
                5 | 6 if !is_read_only && depth < DEPTH_MAX => Op::RequestTxn(self.txn(depth + 1)),
                _ => Op::RequestRange(self.range()),
            }));
        }
        ops
    }

    /// Nested transactions that put, delete and compare one key, which others rarely do.
    fn siblings(&mut self) -> pb::TxnRequest {
        let put = self.put();
        let delete =
            pb::DeleteRangeRequest { key: put.key.clone(), ..pb::DeleteRangeRequest::default() };
        let compare =
            pb::Compare { key: put.key.clone(), range_end: Bytes::new(), ..self.compare() };
        let nested = |compare, request| {
            op(Op::RequestTxn(pb::TxnRequest {
                compare,
                success: vec![op(request)],
                failure: Vec::new(),
            }))
        };
        let compares = self.rarely(2, |_| vec![compare]);
        let mut success = vec![
            nested(Vec::new(), Op::RequestPut(put)),
            nested(compares, Op::RequestDeleteRange(delete)),
        ];
        if self.rng.one_in(4) {
            success.reverse();
        }
        pb::TxnRequest { success, ..pb::TxnRequest::default() }
    }

    fn compare(&mut self) -> pb::Compare {
        let (key, range_end) = self.keys(1);
        let (target, operand) = match self.rng.below(5) {
            0 => (CompareTarget::Version, TargetUnion::Version(self.rng.below(5) as i64 - 1)),
            1 => (CompareTarget::Create, TargetUnion::CreateRevision(self.any_revision())),
            2 => (CompareTarget::Mod, TargetUnion::ModRevision(self.any_revision())),
            3 => (CompareTarget::Value, TargetUnion::Value(self.value())),
            _ => (CompareTarget::Lease, TargetUnion::Lease(self.rng.below(3) as i64)),
        };
        pb::Compare {
            result: self.rng.below(4) as i32,
            target: target.into(),
            key,
            range_end,
            target_union: Some(operand),
        }
    }

    fn watch(&mut self) -> pb::WatchCreateRequest {
        let (key, range_end) = self.keys(4);
        pb::WatchCreateRequest {
            // Undocumented: an empty key, which is the lowest one here.
            key: if key.is_empty() { Bytes::from_static(KEYS[0]) } else { key },
            range_end,
            start_revision: self.rarely(2, Self::any_revision),
            filters: (0..2).filter(|_| self.rng.one_in(6)).collect(),
            prev_kv: self.rng.one_in(2),
            ..pb::WatchCreateRequest::default()
        }
    }

    /// Often for a key or a range that the role has already.
    fn change_role(&mut self, role: &'static str, known: &[Permission]) -> Request {
        self.may_be_empty = false;
        let (mut key, mut range_end) = self.keys(3);
        let choice = self.rng.below(6);
        if !known.is_empty() && (choice < 3 || known.len() >= PERMISSIONS_MAX) {
            let other = pick(&mut self.rng, known);
            key = other.key.clone();
            range_end = other.range_end.clone();
            if choice == 0 && known.len() < PERMISSIONS_MAX {
                range_end = self.end_after(&key);
            }
        }
        let permission = Permission { perm_type: self.rng.below(3) as i32, key, range_end };
        if known.len() >= PERMISSIONS_MAX || self.rng.one_in(8) {
            return Request::Revoke(role, permission);
        }
        Request::Grant(role, permission)
    }

    /// A key and the end of its range; `ranges` times as many ranges as single keys.
    fn keys(&mut self, ranges: u64) -> (Bytes, Bytes) {
        let key = self.key();
        if self.rng.one_in(ranges + 1) {
            return (key, Bytes::new());
        }
        // The lower of two, so that many ranges are long.
        let key = key.min(self.key());
        if self.may_be_empty && self.rng.one_in(10) {
            return (key, self.key());
        }
        let end = self.end_after(&key);
        (key, end)
    }

    fn end_after(&mut self, key: &[u8]) -> Bytes {
        let mut ends: Vec<&'static [u8]> = KEYS.into_iter().filter(|end| *end > key).collect();
        ends.extend([&b"\0"[..]; 3]);
        let end = *pick(&mut self.rng, &ends);
        Bytes::from_static(end)
    }

    fn key(&mut self) -> Bytes {
        if self.may_be_empty && self.rng.one_in(300) {
            return Bytes::new();
        }
        let key = *pick(&mut self.rng, &KEYS);
        Bytes::from_static(key)
    }

    fn value(&mut self) -> Bytes {
        Bytes::from(*pick(&mut self.rng, &VALUES))
    }

    fn any_revision(&mut self) -> i64 {
        let offset = self.rng.below(3) as i64;
        match self.rng.below(12) {
            0 => *pick(&mut self.rng, &[0, 1, i64::MAX]),
            1 => *pick(&mut self.rng, &[-1, -2, i64::MIN]),
            2 => self.revision + 1 + offset,
            3 | 4 => self.compacted - 1 + offset,
            5 | 6 => self.revision,
            _ => self.revision - self.rng.below(30) as i64,
        }
    }

    /// Generates a value once in `one_in` calls, and otherwise returns the default.
    fn rarely<T: Default>(&mut self, one_in: u64, generate: impl FnOnce(&mut Self) -> T) -> T {
        if self.rng.one_in(one_in) { generate(self) } else { T::default() }
    }
}
