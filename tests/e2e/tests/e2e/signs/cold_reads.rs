//! Reads of pages that the kernel has evicted, from a disk that allows the member two reads a second.

use std::os::unix::fs::MetadataExt as _;

use api::etcdserverpb::kv_client::KvClient;
use pb::request_op::Request;
use pb::response_op::Response;

use super::*;

/// For each way to read. Each has pages of its own, which take a minute from the throttled disk.
const KEYS: usize = 120;
const VALUE_BYTES: usize = 3000;
const PREFIXES: [&str; 4] = ["range", "txn", "stream", "watch"];

/// The time for one request that needs no disk, far below that of a cold read.
const WARM_READ_TIME_MAX: Duration = Duration::from_secs(10);

fn range(prefix: &str) -> pb::RangeRequest {
    let key = format!("{prefix}/").into();
    pb::RangeRequest { key, range_end: format!("{prefix}0").into(), ..Default::default() }
}

fn txn(requests: impl IntoIterator<Item = Request>) -> pb::TxnRequest {
    let operations = requests.into_iter().map(|request| pb::RequestOp { request: Some(request) });
    pb::TxnRequest { success: operations.collect(), ..Default::default() }
}

fn puts(prefix: &str) -> pb::TxnRequest {
    txn((0..KEYS).map(|number| {
        Request::RequestPut(pb::PutRequest {
            key: format!("{prefix}/{number:03}").into(),
            value: vec![b'v'; VALUE_BYTES].into(),
            ..Default::default()
        })
    }))
}

/// Limits the reads from the disk that has the member's data; `None` removes the limit.
fn throttle(group: &Cgroup, member: &Member, reads_per_second: Option<u32>) -> bool {
    let device = member.data_dir.metadata().expect("the member has its directory").dev();
    let device =
        format!("{}:{}", (device >> 8) & 0xfff, (device & 0xff) | (device >> 12) & 0xfff00);
    let first = format!("{device} {}", reads_per_second.unwrap_or(0));
    let limit = reads_per_second.map_or("max".to_owned(), |reads| reads.to_string());
    let second = format!("{device} riops={limit}");
    group.set(&[("blkio.throttle.read_iops_device", &first), ("io.max", &second)])
}

fn evict(group: &Cgroup) -> bool {
    // Version 2 returns an error if it has evicted less than this.
    group.set(&[("memory.force_empty", "0"), ("memory.reclaim", "1G")])
        || group.set(&[("memory.reclaim", "0")])
}

/// Reads one prefix in each way, on one connection. Each task returns the pairs that it has received.
fn start_reads(
    channel: &Channel,
    mut events: tonic::Streaming<pb::WatchResponse>,
) -> Vec<tokio::task::JoinHandle<Vec<api::mvccpb::KeyValue>>> {
    let [mut first, mut second, mut third, mut fourth] =
        [(); 4].map(|()| KvClient::new(channel.clone()));
    vec![
        runtime().spawn(async move { first.range(range("range")).await.unwrap().into_inner().kvs }),
        runtime().spawn(async move {
            let response = second.txn(txn([Request::RequestRange(range("txn"))])).await.unwrap();
            match response.into_inner().responses.remove(0).response {
                Some(Response::ResponseRange(range)) => range.kvs,
                other => panic!("{other:?}"),
            }
        }),
        runtime().spawn(async move {
            let chunks = third.range_stream(range("stream")).await.unwrap().into_inner();
            chunks.map(|chunk| chunk.unwrap().range_response.unwrap().kvs).concat().await
        }),
        runtime().spawn(async move {
            let pb::RangeRequest { key, range_end, .. } = range("watch");
            let delete = pb::DeleteRangeRequest { key, range_end, prev_kv: false };
            fourth.delete_range(delete).await.unwrap();
            let events = events.message().await.unwrap().unwrap().events;
            events.into_iter().filter_map(|event| event.prev_kv).collect()
        }),
    ]
}

#[test]
fn a_cold_read_delays_only_itself_and_is_named() {
    const NO_GROUP: &str = "no control group can evict pages and slow the disk here; run as root";
    let groups = ["memory", "blkio"].map(|controller| Cgroup::create(controller, "cold"));
    let [Some(memory), Some(disk)] = groups else {
        return report_skipped_test("cold_reads", NO_GROUP);
    };
    // Pages belong to the group that first reads them, and those of the program must stay.
    let mut program = File::open(quorate()).expect("the program was built");
    std::io::copy(&mut program, &mut std::io::sink()).expect("the program can be read");
    let Some(cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("cold_reads", MISSING);
    };
    let member = &cluster.members[0];
    memory.add(member);
    disk.add(member);
    let channel = channel(member);
    let mut kv = KvClient::new(channel.clone());
    for prefix in PREFIXES {
        runtime().block_on(kv.txn(puts(prefix))).expect("the member serves");
    }
    // This commits the database. The reads then find the pages in memory, which must not be trusted later.
    member.etcdctl().ok(&["compaction", "--physical", "2"]);
    for prefix in PREFIXES {
        runtime().block_on(kv.range(range(prefix))).expect("the member serves");
    }
    let pb::RangeRequest { key, range_end, .. } = range("watch");
    let create = pb::WatchCreateRequest { key, range_end, prev_kv: true, ..Default::default() };
    let events = runtime().block_on(watch(channel.clone(), create)).expect("a watch");

    if !evict(&memory) || !throttle(&disk, member, Some(2)) {
        return report_skipped_test("cold_reads", NO_GROUP);
    }
    let reads = start_reads(&channel, events);
    let mut slowest = Duration::ZERO;
    let began = Instant::now();
    eventually("ColdReads", PATIENCE, || {
        // The same connection has the same serving thread.
        let read = async {
            let count = pb::RangeRequest { count_only: true, ..range("range") };
            tokio::time::timeout(WARM_READ_TIME_MAX, kv.range(count)).await
        };
        let sent = Instant::now();
        let counted = runtime().block_on(read).expect("the serving thread does not wait");
        slowest = slowest.max(sent.elapsed());
        assert_eq!(counted.expect("the member serves").into_inner().count, KEYS as i64);
        let verdict = verdict(member);
        if verdict.contains("ColdReads: a read has waited") { Ok(()) } else { Err(verdict) }
    });
    eprintln!("ColdReads after {:.1?}; the slowest other read took {slowest:.1?}", began.elapsed());
    assert!(!reads.iter().any(|read| read.is_finished()), "a read has not needed the disk");

    assert!(throttle(&disk, member, None));
    for (read, prefix) in reads.into_iter().zip(PREFIXES) {
        let pairs = runtime().block_on(read).expect("the read succeeds");
        let whole = pairs.iter().filter(|pair| pair.value == vec![b'v'; VALUE_BYTES]);
        assert_eq!(whole.count(), KEYS, "{prefix}");
    }
    wait_for_end(member, "ColdReads");

    // This list is too large for the serving thread before it comes to its first cold page.
    let large = vec![b'v'; 1_200_000].into();
    let first = pb::PutRequest { key: "range/".into(), value: large, ..Default::default() };
    let revision = runtime().block_on(kv.put(first)).unwrap().into_inner().header.unwrap().revision;
    member.etcdctl().ok(&["compaction", "--physical", &revision.to_string()]);
    assert!(evict(&memory));
    let first = pb::RangeRequest { key: "range/".into(), ..Default::default() };
    runtime().block_on(kv.range(first)).expect("the member serves");
    assert!(throttle(&disk, member, Some(2)));
    let list = runtime().spawn(async move { kv.range(range("range")).await.unwrap().into_inner() });
    eventually("ColdReads for a large list", PATIENCE, || {
        let verdict = verdict(member);
        if verdict.contains("ColdReads") { Ok(()) } else { Err(verdict) }
    });
    assert!(throttle(&disk, member, None));
    assert_eq!(runtime().block_on(list).expect("the read succeeds").kvs.len(), KEYS + 1);
}
