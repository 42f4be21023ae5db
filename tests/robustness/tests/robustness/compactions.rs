//! Reads while compactions remove the revisions that they read.
//!
//! Each key has one writer, which puts 1, 2, 3 and so on. Read-only transactions read all keys, now
//! or at the revision of an earlier transaction, while another client compacts at the current
//! revision again and again. A read must return the values of its revision, or the error that the
//! revision was compacted if the request named it. A comparison that holds must succeed.
//!
//! Each transaction first compares a few thousand other keys, so that it takes longer than a write
//! and a compaction.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use api::etcdserverpb::kv_client::KvClient;
use testkit::{Cluster, Kind, Rng, Spec, report_skipped_test};
use tokio::task::JoinSet;
use tonic::transport::Channel;

use crate::clients::{channel, runtime};

const KEYS: usize = 8;
const READERS: usize = 4;

/// Keys that do not change. At most 128 of them are written in one transaction.
const STATIC_KEYS: usize = 4096;

/// For each key, the last value that its writer has sent, and the last one that was acknowledged.
#[derive(Default)]
struct Progress {
    sent: [AtomicU64; KEYS],
    acknowledged: [AtomicU64; KEYS],
}

#[test]
fn a_history_of_reads_is_correct_during_compactions() {
    let Some(cluster) = Cluster::start(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("compactions", "etcdctl is missing; run `make tools`");
    };
    let seed = crate::number("QUORATE_SEED_FIRST", 1);
    let length = Duration::from_secs(crate::number("QUORATE_HISTORY_S", 60)) / 12;
    eprintln!("compactions: seed {seed}, {length:?}");

    let endpoints = cluster.endpoints();
    let client = |at: usize| KvClient::new(channel(&endpoints[at % endpoints.len()]));
    let progress: Arc<Progress> = Arc::default();
    runtime().block_on(async {
        for key in 0..KEYS {
            write(&mut client(0), &progress, key).await;
        }
        write_static_keys(&mut client(0)).await;
    });

    let stop: Arc<AtomicBool> = Arc::default();
    let mut counts = [0u64; 3];
    let result = runtime().block_on(async {
        let mut tasks = JoinSet::new();
        for key in 0..KEYS {
            let mut client = client(key);
            let progress = progress.clone();
            let stop = stop.clone();
            tasks.spawn(async move {
                while !stop.load(Ordering::Relaxed) {
                    write(&mut client, &progress, key).await;
                }
                Ok([0; 3])
            });
        }
        for reader in 0..READERS {
            let rng = Rng::new(seed.wrapping_mul(1000) + reader as u64);
            tasks.spawn(read(client(reader), progress.clone(), stop.clone(), rng));
        }
        tasks.spawn(compact(client(1), stop.clone()));
        tokio::time::sleep(length).await;
        stop.store(true, Ordering::Relaxed);
        while let Some(task) = tasks.join_next().await {
            for (sum, count) in counts.iter_mut().zip(task.expect("a client panicked")?) {
                *sum += count;
            }
        }
        Ok::<(), String>(())
    });
    if let Err(error) = result {
        panic!("seed {seed}: {error}");
    }
    let [current, past, compactions] = counts;
    eprintln!(
        "compactions: {current} reads now, {past} at an earlier revision, {compactions} compactions"
    );
    assert!(current > 100 && past > 10 && compactions > 10, "{counts:?}");
}

async fn write(client: &mut KvClient<Channel>, progress: &Progress, key: usize) {
    let value = progress.sent[key].fetch_add(1, Ordering::SeqCst) + 1;
    let put = pb::PutRequest {
        key: key_name(key).into(),
        value: value.to_string().into(),
        ..Default::default()
    };
    client.put(put).await.expect("a put succeeds");
    progress.acknowledged[key].store(value, Ordering::SeqCst);
}

async fn write_static_keys(client: &mut KvClient<Channel>) {
    let put = |key: usize| pb::RequestOp {
        request: Some(pb::request_op::Request::RequestPut(pb::PutRequest {
            key: format!("s/{key:04}").into(),
            value: "value".into(),
            ..Default::default()
        })),
    };
    for first in (0..STATIC_KEYS).step_by(128) {
        let txn = pb::TxnRequest {
            success: (first..first + 128).map(put).collect(),
            ..Default::default()
        };
        client.txn(txn).await.expect("the static keys are written");
    }
}

/// Compacts at the current revision until `stop`.
async fn compact(mut client: KvClient<Channel>, stop: Arc<AtomicBool>) -> Result<[u64; 3], String> {
    let mut count = 0;
    let mut compacted = 0;
    while !stop.load(Ordering::Relaxed) {
        let range = pb::RangeRequest { key: key_name(0).into(), ..Default::default() };
        let response = client.range(range).await;
        let response = response.map_err(|e| format!("a read of the current revision: {e}"))?;
        let revision = response.into_inner().header.unwrap_or_default().revision;
        // No write was committed since the last compaction, and a second one would be refused.
        if revision == compacted {
            continue;
        }
        let request = pb::CompactionRequest { revision, ..Default::default() };
        let response = client.compact(request).await;
        response
            .map_err(|e| format!("a compaction at {revision} after one at {compacted}: {e}"))?;
        compacted = revision;
        count += 1;
        // Leaves some earlier revisions readable for a moment.
        tokio::time::sleep(Duration::from_millis(count % 8)).await;
    }
    Ok([0, 0, count])
}

/// Reads all keys now, then again at the same revision after a random time.
async fn read(
    mut client: KvClient<Channel>,
    progress: Arc<Progress>,
    stop: Arc<AtomicBool>,
    mut rng: Rng,
) -> Result<[u64; 3], String> {
    let mut current = 0;
    let mut past = 0;
    while !stop.load(Ordering::Relaxed) {
        let before: Vec<u64> = load(&progress.acknowledged);
        let began = Instant::now();
        let (revision, values) = read_all(&mut client, 0).await?.ok_or_else(|| {
            format!(
                "a read of the current revision failed as compacted after {:?}",
                began.elapsed()
            )
        })?;
        let after = load(&progress.sent);
        for key in 0..KEYS {
            if !(before[key]..=after[key]).contains(&values[key]) {
                return Err(format!(
                    "key {key} was {} at revision {revision}; {} was acknowledged before the read, {} is the last value sent",
                    values[key], before[key], after[key]
                ));
            }
        }
        current += 1;
        tokio::time::sleep(Duration::from_micros(rng.below(3000))).await;
        if let Some((_, again)) = read_all(&mut client, revision).await? {
            if again != values {
                return Err(format!(
                    "revision {revision} had the values {values:?}, and later {again:?}"
                ));
            }
            past += 1;
        }
    }
    Ok([current, past, 0])
}

fn load(values: &[AtomicU64; KEYS]) -> Vec<u64> {
    let load = |value: &AtomicU64| value.load(Ordering::SeqCst);
    values.iter().map(load).collect()
}

/// Reads all keys in one transaction, with a comparison that holds. Returns the revision of the
/// response and the values; `None` if the revision was compacted.
async fn read_all(
    client: &mut KvClient<Channel>,
    revision: i64,
) -> Result<Option<(i64, Vec<u64>)>, String> {
    let compare = |key: usize| pb::Compare {
        result: pb::compare::CompareResult::Greater as i32,
        target: pb::compare::CompareTarget::Version as i32,
        key: key_name(key).into(),
        target_union: Some(pb::compare::TargetUnion::Version(0)),
        ..Default::default()
    };
    let range = |key: usize| pb::RequestOp {
        request: Some(pb::request_op::Request::RequestRange(pb::RangeRequest {
            key: key_name(key).into(),
            revision,
            ..Default::default()
        })),
    };
    let static_keys = pb::Compare { key: "s/".into(), range_end: "s0".into(), ..compare(0) };
    let txn = pb::TxnRequest {
        compare: [static_keys].into_iter().chain((0..KEYS).map(compare)).collect(),
        success: (0..KEYS).map(range).collect(),
        failure: vec![],
    };
    let response = match client.txn(txn).await {
        Ok(response) => response.into_inner(),
        Err(status) if status.code() == tonic::Code::OutOfRange => return Ok(None),
        Err(status) => return Err(status.to_string()),
    };
    if !response.succeeded {
        return Err("a comparison that holds was answered with false".into());
    }
    let values = response.responses.iter().enumerate().map(|(key, result)| {
        let Some(pb::response_op::Response::ResponseRange(range)) = &result.response else {
            return Err(format!("key {key} has no range in the response"));
        };
        let value = range.kvs.first().map(|kv| String::from_utf8_lossy(&kv.value).into_owned());
        value
            .and_then(|value| value.parse().ok())
            .ok_or_else(|| format!("key {key} is missing at revision {revision}"))
    });
    let values = values.collect::<Result<Vec<u64>, String>>()?;
    Ok(Some((response.header.unwrap_or_default().revision, values)))
}

fn key_name(key: usize) -> Vec<u8> {
    format!("c/{key}").into_bytes()
}
