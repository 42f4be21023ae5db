//! Clients that resume after the revision in their last header, and a progress request during a
//! catch-up.

use api::v3electionpb::election_client::ElectionClient;
use api::v3electionpb::{CampaignRequest, LeaderRequest, ProclaimRequest};
use bytes::Bytes;
use pb::request_op::Request;

use super::*;

/// The revision and the key of an event, and whether it is a deletion.
type Seen = (i64, Bytes, bool);

/// The transaction with this number: mostly small puts, sometimes large ones or a deletion.
fn transaction(number: u64) -> pb::TxnRequest {
    let random = number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
    let put = |key: u64| {
        let value_bytes = if random.is_multiple_of(41) { 90_000 } else { 5 };
        Request::RequestPut(pb::PutRequest {
            key: format!("k{}", key % 7).into(),
            value: vec![7; value_bytes].into(),
            ..Default::default()
        })
    };
    let mut requests: Vec<Request> = (0..=random % 4).map(|key| put(random + key)).collect();
    if random.is_multiple_of(5) {
        requests.push(Request::RequestDeleteRange(pb::DeleteRangeRequest {
            key: "kd".into(),
            ..Default::default()
        }));
    } else {
        requests
            .push(Request::RequestPut(pb::PutRequest { key: "kd".into(), ..Default::default() }));
    }
    let operation = |request| pb::RequestOp { request: Some(request) };
    pb::TxnRequest { success: requests.into_iter().map(operation).collect(), ..Default::default() }
}

/// Runs these transactions concurrently, and returns their events as their responses imply them.
async fn write(endpoint: &str, numbers: std::ops::Range<u64>) -> Vec<Seen> {
    use futures::StreamExt as _;
    use pb::response_op::Response;
    let kv = client(&[endpoint.to_owned()]);
    let run = |number| {
        let mut kv = kv.clone();
        async move {
            let txn = transaction(number);
            let done = kv.txn(txn.clone()).await.expect("the txn succeeds");
            let done = done.into_inner();
            let revision = done.header.expect("a header").revision;
            let pairs = txn.success.into_iter().zip(done.responses);
            let events = pairs.filter_map(|(op, done)| match (op.request?, done.response?) {
                (Request::RequestPut(put), _) => Some((revision, put.key, false)),
                (Request::RequestDeleteRange(range), Response::ResponseDeleteRange(done)) => {
                    (done.deleted > 0).then_some((revision, range.key, true))
                }
                _ => None,
            });
            events.collect::<Vec<Seen>>()
        }
    };
    let running = futures::stream::iter(numbers).map(run).buffer_unordered(32);
    let mut events = running.concat().await;
    events.sort_by_key(|(revision, ..)| *revision);
    events
}

/// Reads up to the revision `last`. After every `breaks_after` responses it continues at the next
/// member, after the revision in the last header. As in etcd, that of the creation does not count.
async fn resume(
    endpoints: &[String],
    mut watch: Watch,
    mut create: pb::WatchCreateRequest,
    breaks_after: usize,
    last: i64,
) -> Vec<Seen> {
    let mut seen = Vec::new();
    for responses in 1.. {
        let response = watch.next().await;
        assert!(!response.canceled, "{response:?}");
        let revision = response.header.expect("a header").revision;
        for event in response.events {
            let is_deletion = event.r#type() == api::mvccpb::event::EventType::Delete;
            let kv = event.kv.expect("the event has a key-value pair");
            seen.push((kv.mod_revision, kv.key, is_deletion));
        }
        if revision >= last {
            break;
        }
        if responses % breaks_after == 0 {
            create.start_revision = revision + 1;
            let endpoint = &endpoints[responses / breaks_after % endpoints.len()];
            watch = Watch::create(endpoint, create.clone()).await;
        }
    }
    seen
}

#[test]
fn a_client_that_resumes_after_the_header_sees_every_event_once() {
    // Messages have about 900 kB, so that batches need fragments.
    let spec = Spec::of(Kind::Quorate, 3).flag("--max-request-bytes=400000");
    let Some(cluster) = Cluster::start(&spec.flag("--unsafe-no-fsync")) else {
        return report_skipped_test("watch_resume", MISSING);
    };
    let endpoints = cluster.endpoints();
    runtime().block_on(async {
        let all = pb::WatchCreateRequest {
            key: "k".into(),
            range_end: "l".into(),
            start_revision: 2,
            ..Default::default()
        };
        let with_priors = pb::WatchCreateRequest { prev_kv: true, fragment: true, ..all.clone() };
        let no_deletions = pb::WatchCreateRequest {
            filters: vec![pb::watch_create_request::FilterType::Nodelete.into()],
            ..all.clone()
        };
        let stalled = Watch::create(&endpoints[1], all.clone()).await;
        let history = write(&endpoints[0], 0..1200).await;
        let (last, ..) = *history.last().expect("there are events");

        let seen = resume(&endpoints, stalled, all.clone(), 150, last).await;
        assert!(seen == history, "{} of {}", seen.len(), history.len());
        for (create, breaks_after) in [(all, 1), (with_priors, 3), (no_deletions, 2)] {
            let mut expected = history.clone();
            expected.retain(|(.., is_deletion)| !is_deletion || create.filters.is_empty());
            let watch = Watch::create(&endpoints[0], create.clone()).await;
            let seen = resume(&endpoints, watch, create, breaks_after, last).await;
            assert!(seen == expected, "{} of {}", seen.len(), expected.len());
        }
    });
}

#[test]
fn a_progress_request_is_answered_after_the_catch_up() {
    let Some(cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("watch_progress_request", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    runtime().block_on(async {
        let mut kv = client(std::slice::from_ref(&endpoint));
        // More than the queues and the windows take, so the watcher is behind until its client reads.
        for _ in 0..30 {
            let put = pb::PutRequest {
                key: "k".into(),
                value: vec![7; 1 << 20].into(),
                ..Default::default()
            };
            kv.put(put).await.expect("the put succeeds");
        }
        let create =
            pb::WatchCreateRequest { key: "k".into(), start_revision: 1, ..Default::default() };
        let mut watch = Watch::create(&endpoint, create).await;
        let request_union = Some(RequestUnion::ProgressRequest(Default::default()));
        let sent = watch.requests.send(pb::WatchRequest { request_union });
        sent.expect("the stream is open");
        let mut events = 0;
        while events < 30 {
            let response = watch.next().await;
            assert!(!response.events.is_empty(), "after {events} events");
            events += response.events.len();
        }
        let progress = watch.next().await;
        assert_eq!(progress.watch_id, -1);
        assert_eq!(progress.header.expect("a header").revision, 31);
    });
}

#[test]
fn a_stalled_observer_gets_each_value_with_its_own_revision() {
    let Some(cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("observe_resume", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    runtime().block_on(async {
        let mut election = ElectionClient::new(channel(&endpoint));
        let campaign = CampaignRequest { name: "e".into(), ..Default::default() };
        let won = election.campaign(campaign).await.expect("it is elected");
        let leader = won.into_inner().leader;
        let mut observer = ElectionClient::new(channel(&endpoint));
        let observed = observer.observe(LeaderRequest { name: "e".into() }).await;
        let mut observed = observed.expect("the stream opens").into_inner();
        for _ in 0..60 {
            let proclaim =
                ProclaimRequest { leader: leader.clone(), value: vec![7; 200_000].into() };
            election.proclaim(proclaim).await.expect("it leads");
        }
        for revision in 2..=62 {
            let next = tokio::time::timeout(TIMEOUT, observed.message()).await;
            let next = next.expect("a value arrives in time").expect("no error");
            let next = next.expect("the stream does not end");
            assert_eq!(next.kv.expect("a leader").mod_revision, revision);
            assert_eq!(next.header.expect("a header").revision, revision);
        }
    });
}
