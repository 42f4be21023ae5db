//! The cases: their names, flags and requests. Names, flags and keys are those of etcd's
//! `benchmark` tool.

use anyhow::Result;
use api::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, PutRequest, RangeRequest,
    RequestOp, TxnRequest, request_op,
};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use clap::{Args, Subcommand, ValueEnum};
use cli::number;
use client::framed;
use connect::Variables;
use serde_json::json;

use crate::common::{Common, Ready, VALUE_BYTES_MAX};
use crate::kubernetes::{self, Kubernetes};
use crate::load::{self, Access, Call, Outcome, Plan, Workload};
use crate::methods::{GRANT, PUT, RANGE, TXN};
use crate::random::{Random, value};
use crate::watch::{self, WatchLatency};
use crate::{gateway, lock};

const RANGE_STREAM: &str = "/etcdserverpb.KV/RangeStream";
const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

/// The same TTL as in etcd's tool.
const LEASE_TTL_S: i64 = 100;

#[derive(Debug, Subcommand)]
pub(crate) enum Case {
    /// Puts with values of one size
    Put(Put),
    /// Ranges over one key or many
    Range(Range),
    /// Transactions with one put, or with one range over all keys
    TxnMixed(TxnMixed),
    /// Time from a put to its events, with many watchers
    WatchLatency(WatchLatency),
    /// Lease keep-alives, each on a new stream
    LeaseKeepalive(LeaseKeepalive),
    /// Hand-overs of one lock, for which all clients wait
    Lock(Lock),
    /// The writes, reads and watches of three Kubernetes API servers, on keys under /bench/
    Kubernetes(Kubernetes),
}

#[derive(Debug, Args)]
struct Amount {
    /// Number of requests
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = number(1..=u64::MAX))]
    total: u64,
    /// Requests per second, 0 for no limit
    #[arg(long, value_name = "N", default_value_t = 0.0, value_parser = number(0.0..=1e9))]
    rate: f64,
}

#[derive(Debug, Args)]
struct KeyFlags {
    /// Size of each key
    #[arg(long, value_name = "BYTES", default_value_t = 8, value_parser = number(1..=VALUE_BYTES_MAX))]
    key_size: usize,
    /// Number of different keys
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = number(1..=i64::MAX as u64))]
    key_space_size: u64,
    /// Size of each value
    #[arg(long, value_name = "BYTES", default_value_t = 8, value_parser = number(0..=VALUE_BYTES_MAX))]
    val_size: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Consistency {
    /// Linearizable
    L,
    /// Serializable
    S,
}

#[derive(Debug, Args)]
pub(crate) struct Put {
    #[command(flatten)]
    keys: KeyFlags,
    /// Use the keys in order instead of at random
    #[arg(long)]
    sequential_keys: bool,
    /// Use the JSON gateway, with one HTTP/1.1 connection for each client
    #[arg(long)]
    gateway: bool,
    #[command(flatten)]
    amount: Amount,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Args)]
pub(crate) struct Range {
    key: String,
    /// End of the range, exclusive
    #[arg(default_value = "", hide_default_value = true)]
    end: String,
    /// Linearizable or serializable
    #[arg(long, value_name = "l|s", default_value = "l")]
    consistency: Consistency,
    /// Maximum number of keys in a response, 0 for no limit
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = number(0..=i64::MAX))]
    limit: i64,
    /// Request only the number of keys
    #[arg(long)]
    count_only: bool,
    /// Use the RangeStream method
    #[arg(long)]
    stream: bool,
    /// Use the JSON gateway, with one HTTP/1.1 connection for each client
    #[arg(long, conflicts_with = "stream")]
    gateway: bool,
    #[command(flatten)]
    amount: Amount,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Args)]
pub(crate) struct TxnMixed {
    /// Ignored, as in etcd's tool
    #[arg(value_name = "KEY")]
    _key: Option<String>,
    #[command(flatten)]
    keys: KeyFlags,
    /// Linearizable or serializable
    #[arg(long, value_name = "l|s", default_value = "l")]
    consistency: Consistency,
    /// Maximum number of keys in a range response
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = number(0..=i64::MAX))]
    limit: i64,
    /// Ratio of ranges to puts
    #[arg(long, value_name = "X", default_value_t = 1.0, value_parser = number(0.0..=1e9))]
    rw_ratio: f64,
    #[command(flatten)]
    amount: Amount,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Args)]
pub(crate) struct LeaseKeepalive {
    #[command(flatten)]
    amount: Amount,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Args)]
pub(crate) struct Lock {
    /// The name of the lock
    #[arg(default_value = "bench-lock")]
    name: String,
    #[command(flatten)]
    amount: Amount,
    #[command(flatten)]
    common: Common,
}

impl Case {
    pub(crate) fn common(&self) -> &Common {
        match self {
            Self::Put(flags) => &flags.common,
            Self::Range(flags) => &flags.common,
            Self::TxnMixed(flags) => &flags.common,
            Self::WatchLatency(flags) => &flags.common,
            Self::LeaseKeepalive(flags) => &flags.common,
            Self::Lock(flags) => &flags.common,
            Self::Kubernetes(flags) => &flags.common,
        }
    }

    pub(crate) fn plan(&self, variables: &Variables) -> Result<Plan> {
        let (total, rate) = match self {
            Self::Put(Put { amount, .. })
            | Self::Range(Range { amount, .. })
            | Self::TxnMixed(TxnMixed { amount, .. })
            | Self::Lock(Lock { amount, .. })
            | Self::LeaseKeepalive(LeaseKeepalive { amount, .. }) => (amount.total, amount.rate),
            // These have their own loops.
            Self::WatchLatency(flags) => (flags.put_total as u64, 0.0),
            Self::Kubernetes(flags) => (flags.writes(), 0.0),
        };
        let common = self.common();
        // A shell often has the variables of a production cluster.
        if !matches!(self, Self::Range(_))
            && let Some(name) = common.connect.endpoints_variable(variables)
        {
            let text = format!(
                "this case writes to the cluster, so it does not take its endpoints from {name}; name them with --endpoints"
            );
            return Err(cli::usage(text).into());
        }
        let access = Access::of(&common.connect, variables)?;
        Ok(Plan {
            endpoints: access.target.endpoints.clone(),
            access,
            conns: common.conns,
            clients: common.clients,
            total,
            rate: (rate > 0.0).then_some(rate),
        })
    }

    /// Runs the case; `show` displays a progress bar on a terminal.
    pub(crate) fn run(
        &self,
        variables: &Variables,
        show: bool,
        ready: Ready<'_>,
    ) -> Result<Outcome> {
        let plan = self.plan(variables)?;
        if !matches!(self, Self::WatchLatency(_) | Self::Kubernetes(_)) {
            ready()?;
        }
        match self {
            Self::Put(flags) => put(flags, &plan, show),
            Self::Range(flags) => range(flags, &plan, show),
            Self::TxnMixed(flags) => txn_mixed(flags, &plan, show),
            Self::WatchLatency(flags) => watch::run(flags, &plan, show, ready),
            Self::Kubernetes(flags) => kubernetes::run(flags, &plan, show, ready),
            Self::LeaseKeepalive(_) => keep_alive(&plan, show),
            Self::Lock(flags) => lock::run(&flags.name, &plan, show),
        }
    }
}

fn put(flags: &Put, plan: &Plan, show: bool) -> Result<Outcome> {
    let keys = Keys::of(&flags.keys)?;
    let value = value(flags.keys.val_size);
    let sequential = flags.sequential_keys;
    let mut random = Random::default();
    let mut key = |number| keys.key(if sequential { number } else { random.next_u64() });
    if flags.gateway {
        let value = STANDARD.encode(&value);
        let body = |number| {
            let key = STANDARD.encode(key(number));
            format!(r#"{{"key":"{key}","value":"{value}"}}"#).into()
        };
        return gateway::post(plan, "put", "kv/put", body, show);
    }
    let mut next =
        |number, _client| Call { method: 0, kind: 0, request: put_request(key(number), &value) };
    let workload = Workload { name: "put", methods: &[PUT], kinds: &["put"], next: &mut next };
    load::run(plan, workload, show)
}

fn put_request(key: Vec<u8>, value: &Bytes) -> Bytes {
    framed(&PutRequest { key: key.into(), value: value.clone(), ..Default::default() })
}

fn range(flags: &Range, plan: &Plan, show: bool) -> Result<Outcome> {
    if flags.gateway {
        let mut fields = json!({
            "key": STANDARD.encode(&flags.key),
            "range_end": STANDARD.encode(&flags.end),
            "limit": flags.limit,
            "serializable": flags.consistency == Consistency::S,
            "count_only": flags.count_only,
        });
        // Clients omit what they do not set.
        if let Some(fields) = fields.as_object_mut() {
            fields.retain(|_, value| *value != "" && *value != 0 && *value != false);
        }
        let body = Bytes::from(fields.to_string());
        return gateway::post(plan, "range", "kv/range", |_| body.clone(), show);
    }
    let request = framed(&RangeRequest {
        key: Bytes::copy_from_slice(flags.key.as_bytes()),
        range_end: Bytes::copy_from_slice(flags.end.as_bytes()),
        limit: flags.limit,
        serializable: flags.consistency == Consistency::S,
        count_only: flags.count_only,
        ..Default::default()
    });
    let methods = if flags.stream { [RANGE_STREAM] } else { [RANGE] };
    let mut next = |_number, _client| Call { method: 0, kind: 0, request: request.clone() };
    let workload =
        Workload { name: "range", methods: &methods, kinds: &["range"], next: &mut next };
    load::run(plan, workload, show)
}

fn txn_mixed(flags: &TxnMixed, plan: &Plan, show: bool) -> Result<Outcome> {
    let keys = Keys::of(&flags.keys)?;
    let value = value(flags.keys.val_size);
    let reads = flags.rw_ratio / (1.0 + flags.rw_ratio);
    // A zero byte as key and as range end means all keys; etcd's client encodes an empty prefix
    // like this.
    let all = RangeRequest {
        key: Bytes::from_static(&[0]),
        range_end: Bytes::from_static(&[0]),
        limit: flags.limit,
        serializable: flags.consistency == Consistency::S,
        ..Default::default()
    };
    let all = txn(request_op::Request::RequestRange(all));
    let mut random = Random::default();
    let mut next = |number, _client| {
        if random.fraction() < reads {
            return Call { method: 0, kind: 0, request: all.clone() };
        }
        let put =
            PutRequest { key: keys.key(number).into(), value: value.clone(), ..Default::default() };
        Call { method: 0, kind: 1, request: txn(request_op::Request::RequestPut(put)) }
    };
    let workload =
        Workload { name: "txn-mixed", methods: &[TXN], kinds: &["range", "put"], next: &mut next };
    load::run(plan, workload, show)
}

fn txn(request: request_op::Request) -> Bytes {
    framed(&TxnRequest {
        success: vec![RequestOp { request: Some(request) }],
        ..Default::default()
    })
}

/// Each client has its own lease. etcd's `KeepAliveOnce` opens a stream for one message in each
/// direction, which on the wire is the same as a unary call.
fn keep_alive(plan: &Plan, show: bool) -> Result<Outcome> {
    let mut requests = Vec::new();
    let runtime = load::runtime()?;
    runtime.block_on(async {
        let mut connection = load::connect(&plan.endpoints, &plan.access, 1).await?.remove(0);
        for _ in 0..plan.clients {
            let grant = LeaseGrantRequest { ttl: LEASE_TTL_S, ..Default::default() };
            let lease: LeaseGrantResponse = connection.unary(GRANT, &grant).await?;
            requests.push(framed(&LeaseKeepAliveRequest { id: lease.id }));
        }
        anyhow::Ok(())
    })?;
    drop(runtime);
    let mut next =
        |_number, client: usize| Call { method: 0, kind: 0, request: requests[client].clone() };
    let workload = Workload {
        name: "lease-keepalive",
        methods: &[KEEP_ALIVE],
        kinds: &["keep-alive"],
        next: &mut next,
    };
    load::run(plan, workload, show)
}

/// Keys as etcd's tool creates them: a number below `space` as Go's signed varint, padded with
/// zeros to `size`.
struct Keys {
    size: usize,
    space: u64,
}

impl Keys {
    fn of(flags: &KeyFlags) -> Result<Self> {
        let size = flags.key_size;
        let space = flags.key_space_size;
        let longest = varint(space - 1).len();
        if longest > size {
            return Err(cli::usage(format!(
                "--key-size {size}: {space} different keys need at least {longest} bytes"
            ))
            .into());
        }
        Ok(Self { size, space })
    }

    fn key(&self, number: u64) -> Vec<u8> {
        let mut key = varint(number % self.space);
        key.resize(self.size, 0);
        key
    }
}

/// Go's `binary.PutVarint` for a number that is not negative: zigzag, seven bits per byte, lowest
/// first.
fn varint(number: u64) -> Vec<u8> {
    let mut left = number << 1;
    let mut bytes = Vec::with_capacity(10);
    while left >= 0x80 {
        bytes.push(left as u8 | 0x80);
        left >>= 7;
    }
    bytes.push(left as u8);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_encoded_as_in_etcds_tool() {
        // encoding/binary.PutVarint of 0, 1, 63, 64 and 99999.
        let expected: [(u64, &[u8]); 5] =
            [(0, &[0]), (1, &[2]), (63, &[126]), (64, &[128, 1]), (99_999, &[190, 154, 12])];
        for (number, bytes) in expected {
            assert_eq!(varint(number), bytes, "{number}");
        }
        let keys = Keys { size: 8, space: 100 };
        assert_eq!(keys.key(164), [128, 1, 0, 0, 0, 0, 0, 0]);
    }
}
