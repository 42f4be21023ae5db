//! The calls that `api.rs` compares, in the order in which they are sent.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::etcdserverpb::range_request::{SortOrder, SortTarget};
use api::etcdserverpb::request_op::Request;
use api::etcdserverpb::watch_request::RequestUnion;
use api::health::{HealthCheckRequest, HealthListResponse};
use bytes::Bytes;
use prost::Message;

use super::wire::{Response, Step, Wire, framed, framed_bytes};

/// The tokens of one program, by the name under which a login saved them.
pub(crate) type Tokens = BTreeMap<&'static str, String>;

/// A call that is sent to both programs.
pub(crate) struct Call {
    pub name: String,
    pub path: String,
    headers: Vec<(&'static str, Vec<u8>)>,
    /// A header with a token: its name, the text before the token, and the name of the token.
    token: Option<(&'static str, &'static str, &'static str)>,
    /// The response contains a token, which is saved under this name.
    saved_as: Option<&'static str>,
    steps: Vec<Step>,
    /// Set if a difference is intended; the response of Quorate contains this text.
    pub differs: Option<&'static str>,
    /// The response of etcd contains this text, which proves that the call reaches the intended
    /// case.
    pub expected: Option<&'static str>,
    masked: Option<fn(&Bytes) -> Bytes>,
    /// The leader may change the cluster version before or after this call.
    racy: bool,
    /// How long no message may arrive after the last step.
    quiet: Duration,
}

/// Long enough for a response, if there is one.
const QUIET: Duration = Duration::from_millis(40);

/// For calls to which only one of the programs responds.
const QUIET_LONG: Duration = Duration::from_millis(500);

impl Call {
    pub(crate) fn new(name: &str, path: &str, steps: Vec<Step>) -> Self {
        Self {
            name: format!("{name} {path}"),
            path: path.to_owned(),
            headers: Vec::new(),
            token: None,
            saved_as: None,
            steps,
            differs: None,
            expected: None,
            masked: None,
            racy: false,
            quiet: QUIET,
        }
    }

    pub(crate) fn unary(name: &str, path: &str, message: &impl Message) -> Self {
        Self::new(name, path, vec![Step::Send(framed(message)), Step::Close])
    }

    pub(crate) fn header(mut self, name: &'static str, value: impl AsRef<[u8]>) -> Self {
        self.headers.push((name, value.as_ref().to_vec()));
        self
    }

    pub(crate) fn differs(mut self, quorate: &'static str) -> Self {
        self.differs = Some(quorate);
        self
    }

    /// Sends a saved token in this header.
    pub(crate) fn token(
        mut self,
        header: &'static str,
        prefix: &'static str,
        saved: &'static str,
    ) -> Self {
        self.token = Some((header, prefix, saved));
        self
    }

    /// Saves the token of the response. An older token of this name is not used any more.
    pub(crate) fn saved_as(mut self, name: &'static str) -> Self {
        self.saved_as = Some(name);
        self
    }

    pub(crate) fn expected(mut self, text: &'static str) -> Self {
        self.expected = Some(text);
        self
    }

    pub(crate) fn masked(mut self, mask: fn(&Bytes) -> Bytes) -> Self {
        self.masked = Some(mask);
        self
    }

    fn patient(mut self) -> Self {
        self.quiet = QUIET_LONG;
        self
    }

    pub(crate) async fn run(&self, wire: &Wire, tokens: &mut Tokens) -> Response {
        let mut headers: Vec<(&str, &[u8])> =
            self.headers.iter().map(|(name, value)| (*name, value.as_slice())).collect();
        let token = self.token.map(|(header, prefix, saved)| {
            let token = tokens.get(saved).map_or("no login succeeded", |token| token);
            (header, format!("{prefix}{token}"))
        });
        if let Some((header, value)) = &token {
            headers.push((header, value.as_bytes()));
        }
        let response = wire.call(&self.path, &headers, &self.steps, self.quiet).await;
        if let (Some(name), Some((_, payload))) = (self.saved_as, response.messages.first()) {
            let login = pb::AuthenticateResponse::decode(payload.clone());
            tokens.insert(name, login.expect("the response is valid").token);
        }
        response
    }

    pub(crate) fn mask(&self, response: &mut Response) {
        if self.racy {
            const LOWERED: &str = "invalid downgrade target version";
            if response.headers.iter().any(|header| header.contains(LOWERED)) {
                for header in &mut response.headers {
                    *header = header
                        .replace(LOWERED, "cluster has a downgrade job in progress")
                        .replace("grpc-status: 3", "grpc-status: 9");
                }
            }
            for (_, payload) in &mut response.messages {
                let mut bytes = payload.to_vec();
                for at in 2..bytes.len() {
                    if bytes[at - 2..=at] == *b"3.6" {
                        bytes[at] = b'7';
                    }
                }
                *payload = bytes.into();
            }
        }
        if let Some(mask) = self.masked {
            for (_, payload) in &mut response.messages {
                *payload = mask(payload);
            }
        }
    }
}

pub(crate) const RANGE: &str = "/etcdserverpb.KV/Range";
pub(crate) const STREAM: &str = "/etcdserverpb.KV/RangeStream";
pub(crate) const PUT: &str = "/etcdserverpb.KV/Put";
pub(crate) const DELETE: &str = "/etcdserverpb.KV/DeleteRange";
pub(crate) const TXN: &str = "/etcdserverpb.KV/Txn";
pub(crate) const COMPACT: &str = "/etcdserverpb.KV/Compact";
pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";
pub(crate) const GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
pub(crate) const REVOKE: &str = "/etcdserverpb.Lease/LeaseRevoke";
pub(crate) const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
pub(crate) const TIME_TO_LIVE: &str = "/etcdserverpb.Lease/LeaseTimeToLive";
pub(crate) const LEASES: &str = "/etcdserverpb.Lease/LeaseLeases";
pub(crate) const ALARM: &str = "/etcdserverpb.Maintenance/Alarm";
pub(crate) const STATUS: &str = "/etcdserverpb.Maintenance/Status";
const UPDATE: &str = "/etcdserverpb.Cluster/MemberUpdate";
/// The member ID, which follows from the fixed peer URL and the cluster token.
pub(crate) const MEMBER_ID: u64 = 0xa0c4_d06b_744a_ad41;
pub(crate) const HASH_KV: &str = "/etcdserverpb.Maintenance/HashKV";
pub(crate) const HASH: &str = "/etcdserverpb.Maintenance/Hash";

pub(crate) fn all() -> Vec<Call> {
    let mut calls = Vec::new();
    calls.extend(writes());
    calls.extend(ranges());
    calls.extend(range_streams());
    calls.extend(txns());
    calls.extend(limits());
    calls.extend(watches());
    calls.extend(fragments());
    calls.extend(compactions());
    calls.extend(watches_after_compaction());
    calls.extend(leases());
    calls.extend(cluster());
    calls.extend(maintenance());
    calls.extend(auth());
    calls.extend(transport());
    calls
}

pub(crate) fn put(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: Bytes::copy_from_slice(value.as_bytes()),
        ..Default::default()
    }
}

pub(crate) fn range(key: &str, end: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        range_end: Bytes::copy_from_slice(end.as_bytes()),
        ..Default::default()
    }
}

pub(crate) fn delete(key: &str, end: &str) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        range_end: Bytes::copy_from_slice(end.as_bytes()),
        ..Default::default()
    }
}

pub(crate) fn op(request: Request) -> pb::RequestOp {
    pb::RequestOp { request: Some(request) }
}

pub(crate) fn put_op(key: &str, value: &str) -> pb::RequestOp {
    op(Request::RequestPut(put(key, value)))
}

pub(crate) fn range_op(key: &str, end: &str) -> pb::RequestOp {
    op(Request::RequestRange(range(key, end)))
}

pub(crate) fn delete_op(key: &str, end: &str) -> pb::RequestOp {
    op(Request::RequestDeleteRange(delete(key, end)))
}

pub(crate) fn txn_op(success: Vec<pb::RequestOp>, failure: Vec<pb::RequestOp>) -> pb::RequestOp {
    op(Request::RequestTxn(pb::TxnRequest { compare: Vec::new(), success, failure }))
}

pub(crate) fn compare(
    key: &str,
    result: CompareResult,
    target: CompareTarget,
    union: Option<TargetUnion>,
) -> pb::Compare {
    pb::Compare {
        result: result as i32,
        target: target as i32,
        key: Bytes::copy_from_slice(key.as_bytes()),
        range_end: Bytes::new(),
        target_union: union,
    }
}

pub(crate) fn txn(
    compare: Vec<pb::Compare>,
    success: Vec<pb::RequestOp>,
    failure: Vec<pb::RequestOp>,
) -> pb::TxnRequest {
    pb::TxnRequest { compare, success, failure }
}

fn writes() -> Vec<Call> {
    let mut calls = vec![
        Call::unary("empty key", PUT, &put("", "x")).expected("key is not provided"),
        Call::unary("new", PUT, &pb::PutRequest { prev_kv: true, ..put("a", "1") }),
        Call::unary("again", PUT, &pb::PutRequest { prev_kv: true, ..put("a", "2") }),
        Call::unary("no value", PUT, &put("empty", "")),
        Call::unary("ignore_value", PUT, &pb::PutRequest { ignore_value: true, ..put("a", "") }),
        Call::unary(
            "ignore_value, missing key",
            PUT,
            &pb::PutRequest { ignore_value: true, ..put("no", "") },
        )
        .expected("key not found"),
        Call::unary(
            "ignore_value with a value",
            PUT,
            &pb::PutRequest { ignore_value: true, ..put("a", "x") },
        )
        .expected("value is provided"),
        Call::unary(
            "ignore_lease, missing key",
            PUT,
            &pb::PutRequest { ignore_lease: true, ..put("no", "x") },
        )
        .expected("key not found"),
        Call::unary(
            "ignore_lease with a lease",
            PUT,
            &pb::PutRequest { ignore_lease: true, lease: 5, ..put("a", "x") },
        )
        .expected("lease is provided"),
        Call::unary("unknown lease", PUT, &pb::PutRequest { lease: 5, ..put("a", "x") })
            .expected("requested lease not found"),
        Call::unary("empty key", DELETE, &delete("", "")).expected("key is not provided"),
        Call::unary("missing key", DELETE, &delete("none", "")),
        Call::unary("inverted", DELETE, &delete("b", "a")),
    ];
    for key in ["k1", "k2", "k3", "k4", "k5"] {
        calls.push(Call::unary("fill", PUT, &put(key, &format!("value of {key}"))));
    }
    calls.extend([
        Call::unary(
            "prev_kv",
            DELETE,
            &pb::DeleteRangeRequest { prev_kv: true, ..delete("k4", "k6") },
        ),
        Call::unary("created again", PUT, &pb::PutRequest { prev_kv: true, ..put("k4", "b") }),
        Call::unary("updated again", PUT, &put("k4", "c")),
        Call::unary("another order of values", PUT, &put("k1", "zz")),
        Call::unary("zero byte key", PUT, &put("\0", "zero")),
    ]);
    calls
}

fn ranges() -> Vec<Call> {
    let all = || range("k", "l");
    let sorted = |target: SortTarget, order: SortOrder| pb::RangeRequest {
        sort_target: target as i32,
        sort_order: order as i32,
        ..all()
    };
    let mut calls = vec![
        Call::unary("empty key", RANGE, &range("", "")).expected("key is not provided"),
        Call::unary("one", RANGE, &range("a", "")),
        Call::unary("missing key", RANGE, &range("none", "")),
        Call::unary("inverted", RANGE, &range("l", "k")),
        Call::unary("equal ends", RANGE, &range("k1", "k1")),
        Call::unary("from a key on", RANGE, &range("k3", "\0")),
        Call::unary("all keys", RANGE, &range("\0", "\0")),
        Call::unary("limit", RANGE, &pb::RangeRequest { limit: 2, ..all() }),
        Call::unary("negative limit", RANGE, &pb::RangeRequest { limit: -1, ..all() }),
        Call::unary("count", RANGE, &pb::RangeRequest { count_only: true, ..all() }),
        Call::unary(
            "count, limit",
            RANGE,
            &pb::RangeRequest { count_only: true, limit: 1, ..all() },
        ),
        Call::unary("keys", RANGE, &pb::RangeRequest { keys_only: true, ..all() }),
        Call::unary(
            "keys, count",
            RANGE,
            &pb::RangeRequest { keys_only: true, count_only: true, ..all() },
        ),
        Call::unary("serializable", RANGE, &pb::RangeRequest { serializable: true, ..all() }),
        Call::unary("old", RANGE, &pb::RangeRequest { revision: 8, ..all() }),
        Call::unary("first revision", RANGE, &pb::RangeRequest { revision: 1, ..all() }),
        Call::unary("negative revision", RANGE, &pb::RangeRequest { revision: -3, ..all() }),
        Call::unary("future", RANGE, &pb::RangeRequest { revision: 999, ..all() })
            .expected("required revision is a future revision"),
        Call::unary("min mod", RANGE, &pb::RangeRequest { min_mod_revision: 7, ..all() }),
        Call::unary("max mod", RANGE, &pb::RangeRequest { max_mod_revision: 7, limit: 1, ..all() }),
        Call::unary(
            "create revisions",
            RANGE,
            &pb::RangeRequest { min_create_revision: 6, max_create_revision: 9, ..all() },
        ),
        Call::unary("unknown order", RANGE, &pb::RangeRequest { sort_order: 7, ..all() })
            .expected("invalid sort option"),
        Call::unary("unknown target", RANGE, &pb::RangeRequest { sort_target: -1, ..all() })
            .expected("invalid sort option"),
    ];
    for target in [
        SortTarget::Key,
        SortTarget::Version,
        SortTarget::Create,
        SortTarget::Mod,
        SortTarget::Value,
    ] {
        for order in [SortOrder::None, SortOrder::Ascend, SortOrder::Descend] {
            let name = format!("by {target:?} {order:?}");
            calls.push(Call::unary(&name, RANGE, &sorted(target, order)));
            let name = format!("{name}, limit, keys");
            let request = pb::RangeRequest { limit: 2, keys_only: true, ..sorted(target, order) };
            let call = Call::unary(&name, RANGE, &request);
            calls.push(match (target, order) {
                // etcd sorts only the first three keys, and the fourth has the lowest value.
                (SortTarget::Value, SortOrder::None) => call.differs("k4"),
                _ => call,
            });
        }
    }
    calls
}

fn range_streams() -> Vec<Call> {
    let all = || range("s", "t");
    let mut calls = Vec::new();
    for index in 0..45 {
        let value = "v".repeat(10 + index * 40);
        calls.push(Call::unary("fill", PUT, &put(&format!("s{index:02}"), &value)));
    }
    let requests = [
        ("all", all()),
        ("empty key", range("", "")),
        ("one", range("s01", "")),
        ("missing key", range("t", "")),
        ("inverted", range("t", "s")),
        ("limit", pb::RangeRequest { limit: 15, ..all() }),
        ("limit of a chunk", pb::RangeRequest { limit: 10, ..all() }),
        ("limit below a chunk", pb::RangeRequest { limit: 3, ..all() }),
        ("count", pb::RangeRequest { count_only: true, ..all() }),
        ("keys", pb::RangeRequest { keys_only: true, ..all() }),
        ("serializable", pb::RangeRequest { serializable: true, ..all() }),
        ("old", pb::RangeRequest { revision: 30, ..all() }),
        ("future", pb::RangeRequest { revision: 999, ..all() }),
        ("ascending", pb::RangeRequest { sort_order: SortOrder::Ascend as i32, ..all() }),
        ("descending", pb::RangeRequest { sort_order: SortOrder::Descend as i32, ..all() }),
        ("by value", pb::RangeRequest { sort_target: SortTarget::Value as i32, ..all() }),
        ("min mod", pb::RangeRequest { min_mod_revision: 5, ..all() }),
        ("max create", pb::RangeRequest { max_create_revision: 5, ..all() }),
        ("unknown order", pb::RangeRequest { sort_order: 9, ..all() }),
    ];
    for (name, request) in requests {
        let call = Call::unary(name, STREAM, &request);
        calls.push(match name {
            // etcd sorts each chunk alone. Quorate sorts the whole range, and has other chunks.
            "by value" => call.differs("s44"),
            _ => call,
        });
    }
    calls
}

fn txns() -> Vec<Call> {
    use CompareResult::{Equal, Greater, Less, NotEqual};
    use CompareTarget as Target;
    let value = |value: &str| Some(TargetUnion::Value(Bytes::copy_from_slice(value.as_bytes())));
    let mut calls = vec![
        Call::unary("empty", TXN, &txn(vec![], vec![], vec![])),
        Call::unary("empty op", TXN, &txn(vec![], vec![pb::RequestOp { request: None }], vec![]))
            .expected("key not found"),
        Call::unary(
            "empty compare key",
            TXN,
            &txn(vec![compare("", Equal, Target::Value, None)], vec![], vec![]),
        )
        .expected("key is not provided"),
        Call::unary("empty put key", TXN, &txn(vec![], vec![put_op("", "x")], vec![])),
        Call::unary("empty range key", TXN, &txn(vec![], vec![], vec![range_op("", "")])),
        Call::unary("empty delete key", TXN, &txn(vec![], vec![delete_op("", "")], vec![])),
        Call::unary(
            "put, put",
            TXN,
            &txn(vec![], vec![put_op("d", "1"), put_op("d", "2")], vec![]),
        )
        .expected("duplicate key"),
        Call::unary(
            "put, delete",
            TXN,
            &txn(vec![], vec![put_op("d", "1"), delete_op("a", "e")], vec![]),
        )
        .expected("duplicate key"),
        Call::unary(
            "delete, delete",
            TXN,
            &txn(vec![], vec![delete_op("d", ""), delete_op("a0", "e")], vec![]),
        ),
        Call::unary(
            "put, nested put",
            TXN,
            &txn(vec![], vec![put_op("d", "1"), txn_op(vec![put_op("d", "2")], vec![])], vec![]),
        )
        .expected("duplicate key"),
        Call::unary(
            "nested then and else",
            TXN,
            &txn(vec![], vec![txn_op(vec![put_op("d", "2")], vec![put_op("d", "3")])], vec![]),
        ),
        Call::unary(
            "nested delete, put",
            TXN,
            &txn(vec![], vec![txn_op(vec![delete_op("d", "e")], vec![]), put_op("d", "3")], vec![]),
        ),
        Call::unary(
            "two nested puts",
            TXN,
            &txn(
                vec![],
                vec![
                    txn_op(vec![put_op("d", "2")], vec![]),
                    txn_op(vec![], vec![put_op("d", "3")]),
                ],
                vec![],
            ),
        ),
        Call::unary(
            "reads its own writes",
            TXN,
            &txn(
                vec![],
                vec![
                    range_op("d", ""),
                    put_op("d", "4"),
                    range_op("d", ""),
                    delete_op("d", ""),
                    range_op("d", ""),
                    txn_op(vec![range_op("d", "")], vec![]),
                ],
                vec![],
            ),
        ),
        Call::unary(
            "read-only",
            TXN,
            &txn(vec![], vec![range_op("k", "l"), range_op("a", "")], vec![]),
        ),
        Call::unary(
            "nested read",
            TXN,
            &txn(vec![], vec![txn_op(vec![range_op("a", "")], vec![])], vec![]),
        ),
        Call::unary(
            "delete of a missing key",
            TXN,
            &txn(vec![], vec![delete_op("none", "")], vec![]),
        ),
        Call::unary(
            "unknown lease",
            TXN,
            &txn(
                vec![],
                vec![
                    put_op("before", "x"),
                    op(Request::RequestPut(pb::PutRequest { lease: 77, ..put("d", "x") })),
                ],
                vec![],
            ),
        ),
        Call::unary("nothing was put", RANGE, &range("before", "")),
        Call::unary(
            "ignore_value, missing key",
            TXN,
            &txn(
                vec![],
                vec![op(Request::RequestPut(pb::PutRequest {
                    ignore_value: true,
                    ..put("no", "")
                }))],
                vec![],
            ),
        ),
        Call::unary(
            "future read",
            TXN,
            &txn(
                vec![],
                vec![op(Request::RequestRange(pb::RangeRequest {
                    revision: 999,
                    ..range("a", "")
                }))],
                vec![],
            ),
        ),
        Call::unary(
            "future read in a write",
            TXN,
            &txn(
                vec![],
                vec![
                    put_op("d", "x"),
                    op(Request::RequestRange(pb::RangeRequest { revision: 999, ..range("a", "") })),
                ],
                vec![],
            ),
        ),
        Call::unary(
            "sorted read",
            TXN,
            &txn(
                vec![],
                vec![op(Request::RequestRange(pb::RangeRequest {
                    sort_order: 9,
                    ..range("a", "")
                }))],
                vec![],
            ),
        ),
    ];
    let compares = [
        ("value equal", compare("k2", Equal, Target::Value, value("value of k2"))),
        ("value less", compare("k2", Less, Target::Value, value("value of k3"))),
        ("value of a missing key", compare("none", Equal, Target::Value, value(""))),
        ("value not equal, missing key", compare("none", NotEqual, Target::Value, value("x"))),
        ("value without union", compare("empty", Equal, Target::Value, None)),
        (
            "version of a missing key",
            compare("none", Equal, Target::Version, Some(TargetUnion::Version(0))),
        ),
        ("version", compare("a", Greater, Target::Version, Some(TargetUnion::Version(1)))),
        ("create", compare("a", Equal, Target::Create, Some(TargetUnion::CreateRevision(2)))),
        ("mod", compare("a", Less, Target::Mod, Some(TargetUnion::ModRevision(99)))),
        ("lease", compare("a", Equal, Target::Lease, Some(TargetUnion::Lease(0)))),
        (
            "lease of a missing key",
            compare("none", NotEqual, Target::Lease, Some(TargetUnion::Lease(0))),
        ),
        ("other union", compare("a", Equal, Target::Mod, Some(TargetUnion::Version(3)))),
        ("no union", compare("none", Equal, Target::Mod, None)),
        (
            "a range",
            pb::Compare {
                range_end: Bytes::from_static(b"l"),
                ..compare("k", Greater, Target::Create, Some(TargetUnion::CreateRevision(0)))
            },
        ),
        (
            "a range with one mismatch",
            pb::Compare {
                range_end: Bytes::from_static(b"l"),
                ..compare("k", Equal, Target::Version, Some(TargetUnion::Version(1)))
            },
        ),
        (
            "an empty range",
            pb::Compare {
                range_end: Bytes::from_static(b"y"),
                ..compare("x", Equal, Target::Version, Some(TargetUnion::Version(0)))
            },
        ),
        (
            "an empty range's value",
            pb::Compare {
                range_end: Bytes::from_static(b"y"),
                ..compare("x", Equal, Target::Value, value(""))
            },
        ),
        ("unknown result", pb::Compare { result: 9, ..compare("a", Equal, Target::Version, None) }),
        ("unknown target", pb::Compare { target: 9, ..compare("a", Equal, Target::Version, None) }),
    ];
    for (name, compare) in compares {
        let request = txn(vec![compare], vec![range_op("a", "")], vec![]);
        calls.push(Call::unary(&format!("compare {name}"), TXN, &request));
    }
    calls
}

/// Limits of `--max-request-bytes=20000` and `--max-txn-ops=8`. A message may be 512 KiB larger
/// than the former.
fn limits() -> Vec<Call> {
    let ops = |count: usize| (0..count).map(|i| put_op(&format!("o{i}"), "x")).collect::<Vec<_>>();
    let nested = |outer: usize, inner: usize| {
        let mut all = ops(outer - 1);
        all.push(txn_op((0..inner).map(|i| range_op(&format!("i{i}"), "")).collect(), vec![]));
        txn(vec![], all, vec![])
    };
    let compares = |count: usize| {
        (0..count)
            .map(|_| compare("a", CompareResult::Equal, CompareTarget::Version, None))
            .collect::<Vec<_>>()
    };
    vec![
        Call::unary("8 ops", TXN, &txn(vec![], ops(8), vec![])),
        Call::unary("9 ops", TXN, &txn(vec![], ops(9), vec![])).expected("too many operations"),
        Call::unary("9 ops in else", TXN, &txn(vec![], vec![], ops(9))),
        Call::unary("9 compares", TXN, &txn(compares(9), vec![], vec![])),
        Call::unary("4 ops, 4 inside", TXN, &nested(4, 4)),
        Call::unary("4 ops, 5 inside", TXN, &nested(4, 5)).expected("too many operations"),
        Call::unary("9 duplicates", TXN, &txn(vec![], vec![put_op("d", ""); 9], vec![]))
            .expected("too many operations"),
        Call::unary("just small enough", PUT, &put("big", &"x".repeat(19_900))),
        Call::unary("too large for raft", PUT, &put("big", &"x".repeat(20_001)))
            .expected("request is too large"),
        Call::unary("largest message", PUT, &put("big", &"x".repeat(544_200))),
        Call::unary("message too large", PUT, &put("big", &"x".repeat(544_300)))
            .expected("received message larger than max"),
        Call::unary("a large response", RANGE, &range("s", "t")),
    ]
}

fn watch(request: RequestUnion) -> Step {
    Step::Send(framed(&pb::WatchRequest { request_union: Some(request) }))
}

pub(crate) fn create(request: pb::WatchCreateRequest) -> Step {
    watch(RequestUnion::CreateRequest(request))
}

fn cancel(watch_id: i64) -> Step {
    watch(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }))
}

fn progress() -> Step {
    watch(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}))
}

pub(crate) fn on(key: &str, end: &str) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        range_end: Bytes::copy_from_slice(end.as_bytes()),
        ..Default::default()
    }
}

pub(crate) fn since(revision: i64, key: &str, end: &str) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { start_revision: revision, ..on(key, end) }
}

fn watches() -> Vec<Call> {
    use Step::Expect;
    let stream = |name: &str, steps: Vec<Step>| Call::new(name, WATCH, steps);
    vec![
        stream("now", vec![create(on("k", "")), Expect(1)]),
        stream("history", vec![create(since(1, "k", "l")), Expect(2)]),
        stream("history, later part", vec![create(since(10, "k", "l")), Expect(2)]),
        stream(
            "history with prev",
            vec![create(pb::WatchCreateRequest { prev_kv: true, ..since(1, "k", "l") }), Expect(2)],
        ),
        stream(
            "no puts",
            vec![
                create(pb::WatchCreateRequest { filters: vec![0], ..since(1, "k", "l") }),
                Expect(2),
            ],
        ),
        stream(
            "no deletes",
            vec![
                create(pb::WatchCreateRequest { filters: vec![1], ..since(1, "k", "l") }),
                Expect(2),
            ],
        ),
        stream(
            "no puts, no deletes",
            vec![
                create(pb::WatchCreateRequest { filters: vec![0, 1], ..since(1, "k", "l") }),
                Expect(1),
            ],
        ),
        stream(
            "unknown filter",
            vec![
                create(pb::WatchCreateRequest { filters: vec![5], ..since(1, "k2", "") }),
                Expect(2),
            ],
        ),
        stream("future", vec![create(since(500, "k", "l")), Expect(1)]),
        stream("negative", vec![create(since(-1, "k", "l")), Expect(1)]).expected("compacted"),
        stream("empty range", vec![create(on("l", "k")), Expect(1)]).expected("range is empty"),
        stream("same end", vec![create(on("k", "k")), Expect(1)]),
        stream("empty key", vec![create(since(1, "", "")), Expect(2)]),
        stream("everything", vec![create(since(40, "", "\0")), Expect(2)]),
        stream(
            "ID chosen by the client",
            vec![
                create(pb::WatchCreateRequest { watch_id: 7, ..on("k", "") }),
                Expect(1),
                create(on("k", "")),
                Expect(1),
                create(pb::WatchCreateRequest { watch_id: 7, ..on("k", "") }),
                Expect(1),
            ],
        )
        .expected("duplicate watch ID"),
        stream(
            "negative id",
            vec![create(pb::WatchCreateRequest { watch_id: -5, ..on("k", "") }), Expect(1)],
        ),
        stream(
            "cancel",
            vec![
                create(on("k", "")),
                Expect(1),
                cancel(0),
                Expect(1),
                cancel(0),
                cancel(99),
                create(on("k", "")),
                Expect(1),
            ],
        ),
        stream("progress without a watch", vec![progress()]).patient(),
        stream("progress", vec![create(on("k", "")), Expect(1), progress(), Expect(1)]),
        stream(
            "progress after history",
            vec![
                create(since(1, "k1", "")),
                Expect(2),
                create(on("k", "")),
                Expect(1),
                progress(),
                Expect(1),
            ],
        ),
        stream(
            "progress with a future watch",
            vec![create(since(600, "k", "")), Expect(1), progress()],
        ),
        stream(
            "no request type",
            vec![Step::Send(framed(&pb::WatchRequest::default())), create(on("k", "")), Expect(1)],
        ),
        stream("leader required", vec![create(on("k", "")), Expect(1)]).header("hasleader", "true"),
    ]
}

/// Responses larger than `--max-request-bytes` plus 512 KiB are fragmented if the watch requests
/// it.
fn fragments() -> Vec<Call> {
    let mut calls: Vec<Call> = (0..30)
        .map(|index| Call::unary("fill", PUT, &put("fragment", &format!("{index:0>19000}"))))
        .collect();
    for (name, fragment, messages) in [("cut", true, 3), ("whole", false, 2)] {
        let request = pb::WatchCreateRequest { fragment, ..since(1, "fragment", "") };
        let call = Call::new(name, WATCH, vec![create(request), Step::Expect(messages)]);
        // The parts are those of etcd, but each is a response of its own, with its own revision.
        calls.push(if fragment { call.masked(only_events) } else { call });
    }
    calls
}

fn only_events(payload: &Bytes) -> Bytes {
    let response = pb::WatchResponse::decode(payload.clone()).expect("a valid response");
    let events = pb::WatchResponse { events: response.events, ..Default::default() };
    events.encode_to_vec().into()
}

fn compactions() -> Vec<Call> {
    let to = |revision: i64| pb::CompactionRequest { revision, physical: false };
    vec![
        Call::unary("all buckets", HASH, &pb::HashRequest {}),
        Call::unary("before", HASH_KV, &pb::HashKvRequest { revision: 0 }),
        Call::unary("before, old", HASH_KV, &pb::HashKvRequest { revision: 12 }),
        Call::unary("future", HASH_KV, &pb::HashKvRequest { revision: 999 }).expected("future"),
        Call::unary("negative", COMPACT, &to(-4)),
        Call::unary("future", COMPACT, &to(999)).expected("future revision"),
        Call::unary("done", COMPACT, &pb::CompactionRequest { revision: 12, physical: true }),
        Call::unary("again", COMPACT, &to(12)).expected("has been compacted"),
        Call::unary("earlier", COMPACT, &to(4)).expected("has been compacted"),
        // As the first compaction, it would turn etcd's current hash into a constant.
        Call::unary("zero", COMPACT, &to(0)).expected("has been compacted"),
        Call::unary("at it", RANGE, &pb::RangeRequest { revision: 12, ..range("k", "l") }),
        Call::unary("below it", RANGE, &pb::RangeRequest { revision: 11, ..range("k", "l") })
            .expected("has been compacted"),
        Call::unary("below it", STREAM, &pb::RangeRequest { revision: 11, ..range("k", "l") }),
        Call::unary(
            "read below it",
            TXN,
            &txn(
                vec![],
                vec![op(Request::RequestRange(pb::RangeRequest { revision: 5, ..range("a", "") }))],
                vec![],
            ),
        ),
        Call::unary(
            "write and read below it",
            TXN,
            &txn(
                vec![],
                vec![
                    put_op("d", "x"),
                    op(Request::RequestRange(pb::RangeRequest { revision: 5, ..range("a", "") })),
                ],
                vec![],
            ),
        ),
        Call::unary("nothing was put", RANGE, &range("d", "")),
        Call::unary("after", HASH_KV, &pb::HashKvRequest { revision: 0 }),
        Call::unary("at it", HASH_KV, &pb::HashKvRequest { revision: 12 }),
        Call::unary("above it", HASH_KV, &pb::HashKvRequest { revision: 20 }),
        Call::unary("below it", HASH_KV, &pb::HashKvRequest { revision: 11 }).expected("compacted"),
        Call::unary("negative", HASH_KV, &pb::HashKvRequest { revision: -1 })
            .differs("grpc-status: 0"),
        Call::unary("all buckets, compacted", HASH, &pb::HashRequest {}),
    ]
}

fn watches_after_compaction() -> Vec<Call> {
    use Step::Expect;
    vec![
        Call::new("compacted", WATCH, vec![create(since(5, "k", "l")), Expect(2)]),
        Call::new("at the compaction", WATCH, vec![create(since(12, "k", "l")), Expect(2)]),
        Call::new(
            "compacted, with another watch",
            WATCH,
            vec![create(on("k", "")), Expect(1), create(since(2, "k", "")), Expect(2)],
        ),
        // etcd counts the cancelled watch among those that must be synced, and never responds.
        Call::new(
            "progress after a compacted watch",
            WATCH,
            vec![create(on("k", "")), Expect(1), create(since(2, "k", "")), Expect(2), progress()],
        )
        .patient()
        .differs(r"\x10\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"),
    ]
}

fn leases() -> Vec<Call> {
    let grant = |id: i64, ttl: i64| pb::LeaseGrantRequest { id, ttl };
    let keep = |id: i64| Step::Send(framed(&pb::LeaseKeepAliveRequest { id }));
    let ttl = |id: i64, keys: bool| pb::LeaseTimeToLiveRequest { id, keys };
    // The remaining TTL may be some seconds less on one side.
    let remaining = |payload: &Bytes| -> Bytes {
        let mut response =
            pb::LeaseTimeToLiveResponse::decode(payload.clone()).expect("the response is valid");
        assert!((0..60).contains(&(response.granted_ttl - response.ttl)), "{response:?}");
        response.ttl = 0;
        response.encode_to_vec().into()
    };
    vec![
        Call::unary("new", GRANT, &grant(100, 1000)),
        Call::unary("exists", GRANT, &grant(100, 1000)).expected("lease already exists"),
        Call::unary("no ttl", GRANT, &grant(101, 0)),
        Call::unary("negative ttl", GRANT, &grant(102, -7)),
        Call::unary("too long", GRANT, &grant(103, 9_000_000_001)).expected("too large lease TTL"),
        Call::unary("longest", GRANT, &grant(104, 9_000_000_000)),
        Call::unary("negative id", GRANT, &grant(-5, 1000)),
        Call::unary("ID chosen by the server", GRANT, &grant(0, 1000)).masked(|payload| {
            let mut response =
                pb::LeaseGrantResponse::decode(payload.clone()).expect("the response is valid");
            assert!(response.id > 0);
            response.id = 1;
            response.encode_to_vec().into()
        }),
        Call::unary("attached", PUT, &pb::PutRequest { lease: 100, ..put("l2", "x") }),
        Call::unary("attached", PUT, &pb::PutRequest { lease: 100, ..put("l1", "x") }),
        Call::unary("with the lease", RANGE, &range("l", "m")),
        Call::unary("keys", RANGE, &pb::RangeRequest { keys_only: true, ..range("l", "m") })
            .masked(|payload| {
                // Only Quorate shows the leases.
                let mut response =
                    pb::RangeResponse::decode(payload.clone()).expect("the response is valid");
                response.kvs.iter_mut().for_each(|kv| kv.lease = 0);
                response.encode_to_vec().into()
            }),
        Call::unary("unknown", TIME_TO_LIVE, &ttl(999, true)),
        Call::unary("none", TIME_TO_LIVE, &ttl(0, false)),
        Call::unary("known", TIME_TO_LIVE, &ttl(100, false)).masked(remaining),
        Call::unary("one key", PUT, &pb::PutRequest { lease: 104, ..put("l3", "x") }),
        Call::unary("keys", TIME_TO_LIVE, &ttl(104, true)).masked(remaining),
        Call::new(
            "keep-alive",
            KEEP_ALIVE,
            vec![
                keep(100),
                Step::Expect(1),
                keep(999),
                Step::Expect(1),
                keep(0),
                keep(104),
                Step::Expect(2),
                Step::Close,
            ],
        ),
        Call::unary("unknown", REVOKE, &pb::LeaseRevokeRequest { id: 999 })
            .expected("requested lease not found"),
        Call::unary("none", REVOKE, &pb::LeaseRevokeRequest { id: 0 }),
        Call::unary("with keys", REVOKE, &pb::LeaseRevokeRequest { id: 100 }),
        Call::unary("revoked", RANGE, &range("l", "m")),
        Call::new("the revoked keys", WATCH, vec![create(since(20, "l", "m")), Step::Expect(2)])
            .expected("l1"),
        Call::unary("all", LEASES, &pb::LeaseLeasesRequest {}).masked(|payload| {
            let mut response =
                pb::LeaseLeasesResponse::decode(payload.clone()).expect("the response is valid");
            // The ID that the server chose, and the two leases with the shortest TTL, which may
            // have expired.
            response.leases.retain(|lease| [-5, 100, 104].contains(&lease.id));
            response.leases.sort_by_key(|lease| lease.id);
            response.header = None;
            response.encode_to_vec().into()
        }),
    ]
}

fn cluster() -> Vec<Call> {
    let member = |method: &str| format!("/etcdserverpb.Cluster/Member{method}");
    let urls = |urls: &[&str]| urls.iter().map(|&url| url.to_owned()).collect::<Vec<_>>();
    let add = |peers: &[&str], learner: bool| pb::MemberAddRequest {
        peer_urls: urls(peers),
        is_learner: learner,
    };
    let mut calls = Vec::new();
    for (name, peers) in [
        ("no URL", &[][..]),
        ("no scheme", &["127.0.0.1:9"]),
        ("a path", &["http://127.0.0.1:9/path"]),
        ("no port", &["http://127.0.0.1"]),
        ("another scheme", &["ftp://127.0.0.1:9"]),
        ("empty URL", &[""]),
        ("URL in use", &["http://127.0.0.1:1"]),
    ] {
        calls.push(Call::unary(name, &member("Add"), &add(peers, false)));
    }
    calls.extend([
        Call::unary("all", &member("List"), &pb::MemberListRequest { linearizable: true }),
        Call::unary(
            "serializable",
            &member("List"),
            &pb::MemberListRequest { linearizable: false },
        ),
        Call::unary("unknown", &member("Remove"), &pb::MemberRemoveRequest { id: 1 })
            .expected("member not found"),
        Call::unary("unknown", &member("Promote"), &pb::MemberPromoteRequest { id: 1 })
            .expected("member not found"),
        Call::unary(
            "unknown",
            &member("Update"),
            &pb::MemberUpdateRequest { id: 1, peer_urls: urls(&["http://127.0.0.1:9"]) },
        )
        .expected("member not found"),
        Call::unary(
            "without URLs",
            &member("Update"),
            &pb::MemberUpdateRequest { id: 1, peer_urls: Vec::new() },
        ),
    ]);
    calls
}

fn maintenance() -> Vec<Call> {
    let method = |name: &str| format!("/etcdserverpb.Maintenance/{name}");
    let alarm =
        |action: i32, member_id: u64, alarm: i32| pb::AlarmRequest { action, member_id, alarm };
    let downgrade =
        |action: i32, version: &str| pb::DowngradeRequest { action, version: version.to_owned() };
    let sizes = |payload: &Bytes| -> Bytes {
        let status = pb::StatusResponse::decode(payload.clone()).expect("the response is valid");
        assert!(status.db_size >= status.db_size_in_use && status.db_size_in_use > 0);
        // An expired lease adds an entry to the log, sooner on one side than on the other.
        pb::StatusResponse {
            db_size: 0,
            db_size_in_use: 0,
            raft_index: 0,
            raft_applied_index: 0,
            errors: status.errors.iter().cloned().collect::<BTreeSet<_>>().into_iter().collect(),
            ..status
        }
        .encode_to_vec()
        .into()
    };
    let in_order = |payload: &Bytes| -> Bytes {
        let mut response =
            pb::AlarmResponse::decode(payload.clone()).expect("the response is valid");
        response.alarms.sort_by_key(|alarm| (alarm.alarm, alarm.member_id));
        response.encode_to_vec().into()
    };
    let mut calls = vec![
        Call::unary("healthy", STATUS, &pb::StatusRequest {}).masked(sizes),
        Call::unary("none", ALARM, &alarm(0, 0, 0)),
        Call::unary("raised", ALARM, &alarm(1, 42, 1)),
        Call::unary("raised again", ALARM, &alarm(1, 42, 1)),
        Call::unary("raised", ALARM, &alarm(1, 7, 1)),
        Call::unary("in the status", STATUS, &pb::StatusRequest {})
            .masked(sizes)
            .expected("NOSPACE"),
        Call::unary("all", ALARM, &alarm(0, 0, 0)),
        Call::unary("of a member", ALARM, &alarm(0, 42, 0)),
        Call::unary("of a type", ALARM, &alarm(0, 0, 2)),
        Call::unary("no space", PUT, &put("a", "x")).expected("database space exceeded"),
        Call::unary("no space", TXN, &txn(vec![], vec![put_op("a", "x")], vec![])),
        Call::unary(
            "no space, delete only",
            TXN,
            &txn(vec![], vec![delete_op("none", "")], vec![]),
        ),
        Call::unary("no space", GRANT, &pb::LeaseGrantRequest { id: 200, ttl: 100 }),
        Call::unary("no space", DELETE, &delete("none", "")),
        Call::unary("no space", RANGE, &range("a", "")),
        Call::unary("deactivated for an unknown member", ALARM, &alarm(2, 0, 1)),
        Call::unary("still raised", ALARM, &alarm(0, 0, 0)),
        Call::unary("disarmed", ALARM, &alarm(2, 42, 1)),
        Call::unary("disarmed", ALARM, &alarm(2, 7, 1)),
        Call::unary("disarmed again", ALARM, &alarm(2, 7, 1)),
        Call::unary("corrupt", ALARM, &alarm(1, 9, 2)),
        Call::unary("corrupt", PUT, &put("a", "x")).expected("corrupt cluster"),
        Call::unary("corrupt", DELETE, &delete("none", "")),
        Call::unary("corrupt", TXN, &txn(vec![], vec![put_op("a", "x")], vec![])),
        Call::unary("corrupt, a read-only txn", TXN, &txn(vec![], vec![range_op("a", "")], vec![])),
        Call::unary("corrupt", RANGE, &range("a", "")),
        Call::unary("corrupt", COMPACT, &pb::CompactionRequest { revision: 20, physical: false }),
        Call::unary("corrupt", GRANT, &pb::LeaseGrantRequest { id: 201, ttl: 100 }),
        Call::unary("corrupt", REVOKE, &pb::LeaseRevokeRequest { id: 104 }),
        Call::unary("corrupt", STATUS, &pb::StatusRequest {}).masked(sizes),
        Call::unary("disarmed", ALARM, &alarm(2, 9, 2)),
        Call::unary("no type", ALARM, &alarm(1, 9, 0)),
        Call::unary("all", ALARM, &alarm(0, 0, 0)),
        Call::unary("no type, disarmed", ALARM, &alarm(2, 9, 0)),
        Call::unary("unknown type", ALARM, &alarm(1, 9, 9)),
        Call::unary("all", ALARM, &alarm(0, 0, 0)),
        Call::unary("unknown type, disarmed", ALARM, &alarm(2, 9, 9)),
        Call::unary("done", &method("Defragment"), &pb::DefragmentRequest {}),
        Call::unary(
            "to an unknown member",
            &method("MoveLeader"),
            &pb::MoveLeaderRequest { target_id: 5 },
        )
        .expected("bad leader transferee"),
        Call::unary("to zero", &method("MoveLeader"), &pb::MoveLeaderRequest { target_id: 0 }),
        Call::unary("possible", &method("Downgrade"), &downgrade(0, "3.6.0")),
        Call::unary("short", &method("Downgrade"), &downgrade(0, "3.6")),
        Call::unary("too far", &method("Downgrade"), &downgrade(0, "3.5.0"))
            .expected("invalid downgrade target version"),
        Call::unary("no version", &method("Downgrade"), &downgrade(0, "x"))
            .expected("wrong downgrade target version format"),
        Call::unary("nothing to cancel", &method("Downgrade"), &downgrade(2, ""))
            .differs("no inflight downgrade job"),
        Call::unary("begin", &method("Downgrade"), &downgrade(1, "3.6.4")),
        Call::unary("begin again", &method("Downgrade"), &downgrade(1, "3.6.0")),
        Call::unary("during a downgrade", STATUS, &pb::StatusRequest {}).masked(sizes),
        Call::unary("cancel", &method("Downgrade"), &downgrade(2, "")),
        Call::unary("unknown action", &method("Downgrade"), &downgrade(7, "3.6.0")),
        Call::unary("after a downgrade", STATUS, &pb::StatusRequest {}).masked(sizes),
        Call::unary("all", "/grpc.health.v1.Health/Check", &HealthCheckRequest::default()),
        Call::unary(
            "unknown",
            "/grpc.health.v1.Health/Check",
            &HealthCheckRequest { service: "etcdserverpb.KV".to_owned() },
        ),
        Call::new(
            "all",
            "/grpc.health.v1.Health/Watch",
            vec![Step::Send(framed(&HealthCheckRequest::default())), Step::Close, Step::Expect(1)],
        ),
        Call::new(
            "unknown",
            "/grpc.health.v1.Health/Watch",
            vec![
                Step::Send(framed(&HealthCheckRequest { service: "x".to_owned() })),
                Step::Close,
                Step::Expect(1),
            ],
        ),
        Call::unary("a list", "/grpc.health.v1.Health/List", &HealthCheckRequest::default())
            .masked(|payload| {
                // The empty key of a map may be encoded or omitted.
                let list = HealthListResponse::decode(payload.clone())
                    .expect("the member list is returned");
                list.encode_to_vec().into()
            }),
    ];
    let downgrade = calls.iter().position(|call| call.name.starts_with("begin /"));
    for call in
        calls.iter_mut().skip(downgrade.expect("the list contains the start of a downgrade"))
    {
        call.racy = true;
    }
    // etcd returns alarms in the random order of its map.
    for call in calls.iter_mut().filter(|call| call.path == ALARM) {
        call.masked = Some(in_order);
    }
    calls
}

/// Calls that are sent to Quorate only, because etcd crashes or responds in different ways.
pub(crate) fn quorate_only() -> Vec<Call> {
    vec![
        // etcd sends this status, or resets the stream if the timer of its transport expires first.
        Call::new(
            "deadline exceeded",
            WATCH,
            // No second message follows, so the call waits for the end of the stream.
            vec![create(on("k", "")), Step::Expect(2)],
        )
        .header("grpc-timeout", "100m")
        .differs("grpc-status: 4"),
        Call::unary(
            "unknown action",
            ALARM,
            &pb::AlarmRequest { action: 9, member_id: 9, alarm: 0 },
        )
        .differs("etcdserver: unknown method"),
        Call::unary(
            "URL without a scheme",
            UPDATE,
            &pb::MemberUpdateRequest { id: MEMBER_ID, peer_urls: vec!["nonsense".to_owned()] },
        )
        .differs("etcdserver: given member URLs are invalid"),
        Call::unary(
            "no URL",
            UPDATE,
            &pb::MemberUpdateRequest { id: MEMBER_ID, peer_urls: Vec::new() },
        )
        .differs("etcdserver: given member URLs are invalid"),
        Call::unary("still serving", RANGE, &range("a", "")).differs("grpc-status: 0"),
    ]
}

/// Without users; `auth.rs` has the calls with users and roles.
fn auth() -> Vec<Call> {
    let method = |name: &str| format!("/etcdserverpb.Auth/{name}");
    let mut calls = vec![
        Call::unary("off", &method("AuthStatus"), &pb::AuthStatusRequest {}),
        Call::unary("off", &method("Authenticate"), &pb::AuthenticateRequest::default())
            .expected("authentication is not enabled"),
        Call::unary("unknown", &method("NoSuch"), &pb::AuthStatusRequest {}),
    ];
    // None of these calls changes anything in etcd, because they contain no user and no role.
    for name in [
        "AuthEnable",
        "UserAdd",
        "UserGet",
        "UserList",
        "UserDelete",
        "UserChangePassword",
        "UserGrantRole",
        "UserRevokeRole",
        "RoleAdd",
        "RoleGet",
        "RoleList",
        "RoleDelete",
        "RoleGrantPermission",
        "RoleRevokePermission",
        "AuthDisable",
    ] {
        let request = pb::AuthStatusRequest {};
        calls.push(Call::unary("without a name", &method(name), &request));
    }
    calls
}

fn gzip(payload: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(payload).expect("a write to memory succeeds");
    encoder.finish().expect("a write to memory succeeds")
}

fn transport() -> Vec<Call> {
    let request = range("k1", "").encode_to_vec();
    let zipped = || Step::Send(framed_bytes(1, &gzip(&range("k1", "").encode_to_vec())));
    let bomb = || Step::Send(framed_bytes(1, &gzip(&vec![0; 600_000])));
    let plain = move || Step::Send(framed_bytes(0, &request));
    let call = |name: &str, steps: Vec<Step>| Call::new(name, RANGE, steps);
    use Step::Close;
    let mut calls = vec![
        Call::unary("unknown method", "/etcdserverpb.KV/NoSuch", &range("a", "")),
        Call::unary("unknown service", "/etcdserverpb.NoSuch/Range", &range("a", "")),
        Call::unary("no method", "/etcdserverpb.KV", &range("a", "")),
        Call::unary("no service", "/", &range("a", "")),
        Call::unary("three parts", "/a/b/c", &range("a", "")),
        call("bad api version", vec![plain(), Close])
            .header("client-api-version", b"\xff\xfe")
            .expected("invalid client api version"),
        call("good api version", vec![plain(), Close]).header("client-api-version", "3.7"),
        call("has a leader", vec![plain(), Close]).header("hasleader", "true"),
        call("invalid hasleader value", vec![plain(), Close]).header("hasleader", "maybe"),
        call("gzip", vec![zipped(), Close]).header("grpc-encoding", "gzip"),
        call("gzip, response accepted", vec![zipped(), Close])
            .header("grpc-encoding", "gzip")
            .header("grpc-accept-encoding", "gzip"),
        call("gzip, response not accepted", vec![zipped(), Close])
            .header("grpc-encoding", "gzip")
            .header("grpc-accept-encoding", "deflate"),
        call("gzip announced, not used", vec![plain(), Close]).header("grpc-encoding", "gzip"),
        call("gzip not announced", vec![zipped(), Close]),
        call("gzip accepted, not used", vec![plain(), Close])
            .header("grpc-accept-encoding", "gzip"),
        call("invalid gzip", vec![Step::Send(framed_bytes(1, b"invalid")), Close])
            .header("grpc-encoding", "gzip"),
        call("gzip that grows too large", vec![bomb(), Close]).header("grpc-encoding", "gzip"),
        call("snappy", vec![plain(), Close]).header("grpc-encoding", "snappy"),
        call("identity", vec![plain(), Close]).header("grpc-encoding", "identity"),
        call("other flag", vec![Step::Send(framed_bytes(2, b"")), Close]),
        call("nothing", vec![Close]),
        call("half a prefix", vec![Step::Send(Bytes::from_static(b"\0\0")), Close]),
        call("half a message", vec![Step::Send(Bytes::from_static(b"\0\0\0\0\x09abc")), Close]),
        call("two messages", vec![plain(), plain(), Close]),
        call("no end of the request", vec![plain(), Step::Expect(1)]).patient(),
        call("invalid message", vec![Step::Send(framed_bytes(0, b"\xff\xff\xff\xff")), Close]),
        call("huge length", vec![Step::Send(Bytes::from_static(b"\0\xff\xff\xff\xff")), Close]),
        call("empty message", vec![Step::Send(framed_bytes(0, b"")), Close]),
        call("unknown field", vec![Step::Send(framed_bytes(0, b"\x0a\x01a\xf8\x07\x01")), Close]),
        call("another content type", vec![plain(), Close])
            .header("content-type", "application/grpc+proto"),
        call("a content type of another codec", vec![plain(), Close])
            .header("content-type", "application/grpc+json"),
        call("a similar content type", vec![plain(), Close])
            .header("content-type", "application/grpcx"),
        call("long timeout", vec![plain(), Close]).header("grpc-timeout", "10S"),
        call("expired timeout", vec![plain(), Close]).header("grpc-timeout", "1n"),
        call("invalid timeout", vec![plain(), Close]).header("grpc-timeout", "abc"),
        Call::new(
            "gzip",
            WATCH,
            vec![
                Step::Send(framed_bytes(
                    1,
                    &gzip(
                        &pb::WatchRequest {
                            request_union: Some(RequestUnion::CreateRequest(since(12, "k", "l"))),
                        }
                        .encode_to_vec(),
                    ),
                )),
                Step::Expect(2),
            ],
        )
        .header("grpc-encoding", "gzip"),
        Call::new("invalid message", WATCH, vec![Step::Send(framed_bytes(0, b"\xff\xff")), Close]),
        Call::new("bad api version", WATCH, vec![create(on("k", "")), Close])
            .header("client-api-version", b"\xff\xfe"),
    ];
    calls.extend(gzip_members());
    calls.extend(incomplete_streams());
    calls
}

/// No byte of a compressed message is ignored.
fn gzip_members() -> Vec<Call> {
    let request = range("k", "l").encode_to_vec();
    let (key, range_end) = request.split_at(3);
    let whole = gzip(&request);
    let mut damaged = whole.clone();
    damaged[whole.len() - 5] ^= 1;
    let payloads = [
        ("two members", [gzip(key), gzip(range_end)].concat()),
        ("an empty member", [gzip(b""), whole.clone()].concat()),
        ("one more byte", [&whole[..], b"x"].concat()),
        ("more bytes", [&whole[..], &[0; 20]].concat()),
        ("a wrong checksum", damaged),
        ("half a checksum", whole[..whole.len() - 6].to_vec()),
        ("half of the data", whole[..12].to_vec()),
        ("another header", vec![7; 20]),
        ("no bytes", Vec::new()),
    ];
    let call = |(name, payload): (&str, Vec<u8>)| {
        let steps = vec![Step::Send(framed_bytes(1, &payload)), Step::Close];
        Call::new(&format!("gzip with {name}"), RANGE, steps).header("grpc-encoding", "gzip")
    };
    payloads.into_iter().map(call).collect()
}

/// Streams whose requests are too few, too many, or end early.
fn incomplete_streams() -> Vec<Call> {
    const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
    const HALF_A_MESSAGE: &[u8] = b"\0\0\0\0\x09abc";
    let call = |name, path, body: &'static [u8]| {
        Call::new(name, path, vec![Step::Send(body.into()), Step::Close])
    };
    let mut calls = vec![
        call("half a message", WATCH, HALF_A_MESSAGE),
        call("half a message", KEEP_ALIVE, HALF_A_MESSAGE),
        call("half a prefix", KEEP_ALIVE, b"\0\0"),
    ];
    for path in [
        "/etcdserverpb.Maintenance/Snapshot",
        "/etcdserverpb.KV/RangeStream",
        "/v3electionpb.Election/Observe",
        "/grpc.health.v1.Health/Watch",
    ] {
        calls.extend([
            call("no request", path, b""),
            call("two requests", path, &[0; 10]),
            call("half a prefix", path, b"\0\0"),
            call("half a message", path, HALF_A_MESSAGE),
        ]);
    }
    calls
}
