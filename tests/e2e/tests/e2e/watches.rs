//! Watches over real connections: progress notifications, restarts, and clients that do not read.

mod resume;

use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use api::etcdserverpb::lease_client::LeaseClient;
use api::etcdserverpb::watch_client::WatchClient;
use pb::watch_request::RequestUnion;
use testkit::{Cluster, Kind, Spec, eventually, metric, report_skipped_test};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Streaming;
use tonic::transport::{Channel, Endpoint};

use crate::load::{client, runtime};

const MISSING: &str = "etcdctl is missing; run `make tools`";

/// Time limit of all steps, on two busy cores.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A watch on its own connection.
struct Watch {
    /// The stream ends when this is dropped.
    requests: mpsc::UnboundedSender<pb::WatchRequest>,
    responses: Streaming<pb::WatchResponse>,
}

impl Watch {
    async fn create(endpoint: &str, create: pb::WatchCreateRequest) -> Self {
        let channel = Endpoint::from_shared(format!("http://{endpoint}"))
            .expect("the endpoint is valid")
            .connect()
            .await
            .expect("the member accepts connections");
        let (requests, sent) = mpsc::unbounded_channel();
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        requests.send(request).expect("the channel is open");
        let mut responses = WatchClient::new(channel)
            .max_decoding_message_size(1 << 30)
            .watch(UnboundedReceiverStream::new(sent))
            .await
            .expect("the stream opens")
            .into_inner();
        let created = responses
            .message()
            .await
            .expect("the stream has no error")
            .expect("the stream does not end");
        assert!(created.created, "{created:?}");
        Self { requests, responses }
    }

    /// Watches one key and sets a request header to `true`. Returns as soon as the watch is
    /// created.
    async fn open(endpoint: &str, header: &'static str) -> Result<Self, tonic::Status> {
        let (requests, sent) = mpsc::unbounded_channel();
        let create = pb::WatchCreateRequest { key: "watched".into(), ..Default::default() };
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        requests.send(request).expect("the channel is open");
        let mut call = tonic::Request::new(UnboundedReceiverStream::new(sent));
        call.metadata_mut().insert(header, tonic::metadata::MetadataValue::from_static("true"));
        let mut client = WatchClient::new(channel(endpoint));
        let mut responses = client.watch(call).await?.into_inner();
        let created = responses.message().await?;
        assert!(created.is_some_and(|created| created.created));
        Ok(Self { requests, responses })
    }

    async fn next(&mut self) -> pb::WatchResponse {
        tokio::time::timeout(TIMEOUT, self.responses.message())
            .await
            .expect("a response arrives in time")
            .expect("the stream has no error")
            .expect("the stream does not end")
    }
}

#[test]
fn progress_is_sent_at_the_configured_interval() {
    let spec = Spec::of(Kind::Quorate, 1).flag("--watch-progress-notify-interval=200ms");
    let Some(cluster) = Cluster::start(&spec) else {
        return report_skipped_test("watch_progress", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    cluster.etcdctl().ok(&["put", "other", "value"]);
    runtime().block_on(async {
        let create = |progress_notify| pb::WatchCreateRequest {
            key: "watched".into(),
            progress_notify,
            ..Default::default()
        };
        let mut notified = Watch::create(&endpoint, create(true)).await;
        let mut silent = Watch::create(&endpoint, create(false)).await;
        let began = Instant::now();
        for _ in 0..3 {
            let progress = notified.next().await;
            assert!(progress.events.is_empty() && !progress.canceled, "{progress:?}");
            assert_eq!(progress.header.expect("the response has a header").revision, 2);
        }
        // The first interval may be shorter.
        let took = began.elapsed();
        assert!(took >= Duration::from_millis(300), "three in {took:?}");
        // A watch without progress notifications receives only events.
        let mut kv = client(&[endpoint]);
        let put = pb::PutRequest { key: "watched".into(), ..Default::default() };
        kv.put(put).await.expect("the put succeeds");
        let first = silent.next().await;
        assert_eq!(first.events.len(), 1, "{first:?}");
        assert_eq!(first.header.expect("the response has a header").revision, 3);
    });
}

/// Go clients create watches with the header `hasleader` and treat the error `no leader` as the end
/// of the watch. A member that has just started has no leader yet, so it delays its response until
/// it has one.
#[test]
fn a_restart_cancels_no_watch_and_loses_no_lease() {
    const LEASES: usize = 2000;
    let Some(mut cluster) = Cluster::start(&Spec::of(Kind::Quorate, 3)) else {
        return report_skipped_test("watch_over_restart", MISSING);
    };
    let mut leases = grant(&cluster.endpoints(), LEASES);
    let restarted = cluster.members[0].endpoint();
    for member in &mut cluster.members {
        member.kill();
    }
    // A single member of three has no leader.
    cluster.members[0].spawn();
    let watch = runtime().spawn(async move {
        loop {
            match Watch::open(&restarted, "hasleader").await {
                Ok(watch) => return watch,
                // Clients retry after any other error.
                Err(status) => assert_ne!(status.message(), "etcdserver: no leader"),
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    eventually("the port of the restarted member", TIMEOUT, || {
        std::net::TcpStream::connect(cluster.members[0].endpoint()).map_err(|e| e.to_string())
    });
    assert!(!watch.is_finished(), "the watch was created without a leader");
    cluster.start_all();
    let mut watch = runtime().block_on(watch).expect("the task does not panic");
    cluster.etcdctl().ok(&["put", "watched", "value"]);
    let event = runtime().block_on(watch.next());
    assert_eq!(event.events.len(), 1, "{event:?}");

    leases.sort_unstable();
    for endpoint in cluster.endpoints() {
        let mut client = LeaseClient::new(channel(&endpoint));
        // A member lists the leases that it has applied.
        eventually("all leases", TIMEOUT, || {
            let list = runtime().block_on(client.lease_leases(pb::LeaseLeasesRequest {}));
            let list = list.map_err(|status| status.to_string())?.into_inner();
            let mut found: Vec<i64> = list.leases.into_iter().map(|lease| lease.id).collect();
            found.sort_unstable();
            (found == leases)
                .then_some(())
                .ok_or_else(|| format!("{} leases at {endpoint}", found.len()))
        });
    }
}

fn grant(endpoints: &[String], count: usize) -> Vec<i64> {
    let clients: Vec<_> = endpoints.iter().map(|e| channel(e)).collect();
    let granted = (0..count).map(|number| {
        let mut client = LeaseClient::new(clients[number % clients.len()].clone());
        runtime().spawn(async move {
            let request = pb::LeaseGrantRequest { id: 0, ttl: 600 };
            let granted = client.lease_grant(request).await.expect("the lease is granted");
            granted.into_inner().id
        })
    });
    let granted: Vec<_> = granted.collect();
    runtime().block_on(async {
        let mut ids = Vec::new();
        for grant in granted {
            ids.push(grant.await.expect("the task does not panic"));
        }
        ids
    })
}

pub(crate) fn channel(endpoint: &str) -> Channel {
    let _inside = runtime().enter();
    Endpoint::from_shared(format!("http://{endpoint}"))
        .expect("the endpoint is valid")
        .connect_lazy()
}

/// A client creates a watch and reads nothing. Puts and the events of another watch are not
/// delayed, and once the slow client reads, it receives all events.
#[test]
fn a_slow_watcher_delays_no_other_client_and_misses_no_event() {
    const PUTS: usize = 600;
    const VALUE_BYTES: usize = 20_000;
    let Some(cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("slow_watcher", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    runtime().block_on(async {
        let create = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
        let mut slow = Watch::create(&endpoint, create.clone()).await;
        let mut quick = Watch::create(&endpoint, create).await;
        let mut kv = client(std::slice::from_ref(&endpoint));
        let mut slowest = Duration::ZERO;
        for number in 0..PUTS {
            let put = pb::PutRequest {
                key: "k".into(),
                value: vec![b'v'; VALUE_BYTES].into(),
                ..Default::default()
            };
            let began = Instant::now();
            let revision = kv.put(put).await.expect("the put succeeds").into_inner();
            let revision = revision.header.expect("the response has a header").revision;
            let response = quick.next().await;
            slowest = slowest.max(began.elapsed());
            assert_eq!(response.events.len(), 1, "put {number}");
            let kv = response.events[0].kv.as_ref().expect("the event has a key-value pair");
            assert_eq!(kv.mod_revision, revision);
        }
        assert!(slowest < Duration::from_secs(2), "a put and its event took {slowest:?}");
        // The slow watch had more pending events than its queue and the sockets hold.
        let behind = metric(&endpoint, "etcd_debugging_mvcc_slow_watcher_total");
        assert!((behind - 1.0).abs() < 0.1, "{behind} slow watchers");
        let pending = metric(&endpoint, "etcd_debugging_mvcc_pending_events_total");
        assert!(pending >= 1.0, "{pending} pending events");
        let mut next = 2;
        while next < 2 + PUTS as i64 {
            for event in slow.next().await.events {
                assert_eq!(event.kv.expect("the event has a key-value pair").mod_revision, next);
                next += 1;
            }
        }
    });
}

/// The applier sends the events of a few streams, and their tasks those of the others and of a stream
/// with many watchers. Large values do not fit into a connection's buffer and take the queue.
#[test]
fn events_keep_their_order_whichever_thread_sends_them() {
    const PUTS: i64 = 40;
    const WATCHERS: i64 = 40;
    let Some(cluster) = Cluster::start(&Spec::of(Kind::Quorate, 1)) else {
        return report_skipped_test("watch_order", MISSING);
    };
    let endpoint = cluster.members[0].endpoint();
    let value =
        |revision: i64| vec![revision as u8; if revision % 16 == 0 { 140_000 } else { 900 }];
    runtime().block_on(async {
        let create =
            pb::WatchCreateRequest { key: "k".into(), prev_kv: true, ..Default::default() };
        let request = |request| pb::WatchRequest { request_union: Some(request) };
        let mut watches = Vec::new();
        for watchers in [1, 1, 1, 1, 1, 2, WATCHERS] {
            let mut watch = Watch::create(&endpoint, create.clone()).await;
            for _ in 1..watchers {
                let create = request(RequestUnion::CreateRequest(create.clone()));
                watch.requests.send(create).expect("the stream is open");
                assert!(watch.next().await.created);
            }
            watches.push((watch, vec![2; watchers as usize]));
        }
        let mut kv = client(std::slice::from_ref(&endpoint));
        let mut last = pb::ResponseHeader::default();
        for revision in 2..2 + PUTS {
            let put = pb::PutRequest {
                key: "k".into(),
                value: value(revision).into(),
                ..Default::default()
            };
            let response = kv.put(put).await.expect("the put succeeds").into_inner();
            last = response.header.expect("the response has a header");
            let progress = request(RequestUnion::ProgressRequest(Default::default()));
            let (watch, _) = &watches[revision as usize % watches.len()];
            watch.requests.send(progress).expect("the stream is open");
        }
        for (mut watch, mut next) in watches {
            while next.iter().any(|next| *next <= last.revision) {
                let response = watch.next().await;
                let header = response.header.expect("the response has a header");
                let revision = header.revision;
                assert_eq!(header, pb::ResponseHeader { revision, ..last });
                if response.events.is_empty() {
                    assert!(next.iter().all(|next| *next == revision + 1), "{next:?}");
                }
                for event in response.events {
                    let next = &mut next[response.watch_id as usize];
                    let kv = event.kv.expect("the event has a key-value pair");
                    assert_eq!(kv.mod_revision, *next);
                    assert!(kv.value == value(*next));
                    let prior = event.prev_kv.map(|kv| kv.value.to_vec());
                    assert!(prior == (*next > 2).then(|| value(*next - 1)));
                    *next += 1;
                }
            }
        }
    });
}
