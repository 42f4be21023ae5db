//! Many watchers, leases and keys: the memory that they need, and what another client notices.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, ensure};
use api::etcdserverpb as pb;
use bench::load::{self, Access};
use bench::methods::RANGE;
use bench::watch::WATCH;
use bytes::Bytes;
use client::{Connection, Exchange, framed};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::store::{self, POLL, PREFIX, PREFIX_END, PUT, Store};
use super::{Figure, Goal, HEARTBEAT_MS};

type Case = fn(&Store, u64) -> Result<[Figure; 3]>;

/// Each runs on a new store, with the value of `--many`.
pub(super) const CASES: [Case; 4] = [watchers, leases, expiry, list];

const GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
const WATCHERS_PER_STREAM: u64 = 100;
const CONNECTIONS: usize = 100;
const VALUE_BYTES: usize = 100;

/// Each watcher has a key of its own. One of each stream receives an event, and then all close.
fn watchers(store: &Store, many: u64) -> Result<[Figure; 3]> {
    let streams = many / WATCHERS_PER_STREAM;
    measure(store, &format!("{many} watchers"), || {
        store.runtime.block_on(async {
            let endpoints = store.cluster.endpoints();
            let mut connections =
                load::connect(&endpoints, &Access::default(), CONNECTIONS).await?;
            let opening = (0..streams).zip(connections.iter().cycle());
            let opening =
                stream::iter(opening).map(|(number, client)| watch(client.clone(), number));
            let mut open: Vec<Exchange> = opening.buffered(8).try_collect().await?;
            for (number, stream) in (0..).zip(&mut open) {
                let put = store::put(number * WATCHERS_PER_STREAM, &Bytes::new(), 0);
                let _: pb::PutResponse = connections[0].unary(PUT, &put).await?;
                let response: pb::WatchResponse = stream.next().await?.context("a stream ended")?;
                ensure!(response.events.len() == 1, "expected one event, received {response:?}");
            }
            Ok::<_, anyhow::Error>(())
        })?;
        store.wait("the watchers are gone", || {
            let endpoint = store.endpoint();
            let security = client::Security::default();
            let metrics = store.runtime.block_on(client::metrics(&endpoint, &security))?;
            Ok(metrics.body.lines().any(|line| line == "etcd_debugging_mvcc_watcher_total 0"))
        })
    })
}

async fn watch(mut connection: Connection, number: u64) -> Result<Exchange> {
    let mut stream = connection.exchange(WATCH).await?;
    for watcher in 0..WATCHERS_PER_STREAM {
        let create = pb::WatchCreateRequest {
            key: store::key(number * WATCHERS_PER_STREAM + watcher),
            ..Default::default()
        };
        let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
        stream.send(&pb::WatchRequest { request_union })?;
    }
    for _ in 0..WATCHERS_PER_STREAM {
        let response: pb::WatchResponse = stream.next().await?.context("a stream ended")?;
        ensure!(!response.canceled, "a watcher was not created: {}", response.cancel_reason);
    }
    Ok(stream)
}

/// Each lease has one key. All are renewed, and listed.
fn leases(store: &Store, many: u64) -> Result<[Figure; 3]> {
    let count = many / 10;
    let id = |number: u64| number as i64 + 1;
    measure(store, &format!("{count} leases"), || {
        let grant = |id| framed(&pb::LeaseGrantRequest { ttl: 3600, id });
        store.load(GRANT, count, 100, &mut |number| grant(id(number)))?;
        store.load(PUT, count, 100, &mut |number| {
            framed(&store::put(number, &Bytes::new(), id(number)))
        })?;
        store.load("/etcdserverpb.Lease/LeaseKeepAlive", count, 100, &mut |number| {
            framed(&pb::LeaseKeepAliveRequest { id: id(number) })
        })?;
        let all: pb::LeaseLeasesResponse =
            store.call("/etcdserverpb.Lease/LeaseLeases", &pb::LeaseLeasesRequest {})?;
        ensure!(all.leases.len() as u64 == count, "{} leases are listed", all.leases.len());
        Ok(())
    })
}

/// The time includes the TTL, which begins before the keys are written.
fn expiry(store: &Store, many: u64) -> Result<[Figure; 3]> {
    let count = many / 10;
    let id = 1;
    let ttl = 2 + count as i64 / 10_000;
    let _: pb::LeaseGrantResponse = store.call(GRANT, &pb::LeaseGrantRequest { ttl, id })?;
    store.fill(count, VALUE_BYTES, id)?;
    measure(store, &format!("a lease with {count} keys expires"), || {
        store.wait("the lease has expired", || {
            Ok(store.call::<pb::RangeResponse>(RANGE, &store::get(0))?.count == 0)
        })
    })
}

fn list(store: &Store, many: u64) -> Result<[Figure; 3]> {
    store.fill(many, VALUE_BYTES, 0)?;
    let all =
        pb::RangeRequest { key: PREFIX.into(), range_end: PREFIX_END.into(), ..Default::default() };
    measure(store, &format!("a list of {many} keys"), || {
        let bytes = store.download(RANGE, &all)?;
        ensure!(bytes > many * VALUE_BYTES as u64, "the list has only {bytes} bytes");
        Ok(())
    })
}

fn measure(store: &Store, name: &str, work: impl FnOnce() -> Result<()>) -> Result<[Figure; 3]> {
    store.announce(name);
    let endpoint = store.endpoint();
    let is_done = AtomicBool::new(false);
    let began = Instant::now();
    let ((result, memory), slowest) = std::thread::scope(|scope| {
        let other = scope.spawn(|| load::runtime()?.block_on(slowest_put(&endpoint, &is_done)));
        let result = store.with_memory(work);
        is_done.store(true, Ordering::Relaxed);
        (result, other.join().unwrap_or_else(|_| Err(anyhow!("the other client has panicked"))))
    });
    result?;
    let figure = |what: &str, value, goal| Figure::new(format!("{name}: {what}"), value, goal);
    Ok([
        figure("duration, s", began.elapsed().as_secs_f64(), Goal::None),
        figure("most memory, MB", memory, Goal::Ratio(0.3)),
        figure("slowest put, ms", slowest?.as_secs_f64() * 1e3, Goal::AtMost(HEARTBEAT_MS)),
    ])
}

/// Another client, which writes one key again and again.
async fn slowest_put(endpoint: &str, is_done: &AtomicBool) -> Result<Duration> {
    let mut connection = Connection::open(endpoint).await?;
    let put = pb::PutRequest { key: "/bench/size/other".into(), ..Default::default() };
    let mut slowest = Duration::ZERO;
    while slowest.is_zero() || !is_done.load(Ordering::Relaxed) {
        let began = Instant::now();
        let _: pb::PutResponse = connection.unary(PUT, &put).await?;
        slowest = slowest.max(began.elapsed());
        tokio::time::sleep(POLL).await;
    }
    Ok(slowest)
}
