//! What a runaway or a flood does to the Leases of Kubernetes, and the disk work of a quiet store.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context as _, Result};
use api::etcdserverpb as pb;
use bench::methods::RANGE;
use bench::random;
use bytes::Bytes;
use client::{Connection, Security, framed};
use futures::future::join_all;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::store::{PREFIX, PREFIX_END, PUT, Store};
use super::{Figure, Goal};
use crate::proc;

/// Each case runs on three new members with this quota.
pub(super) const CASES: [(u64, Case); 7] = [
    (256 << 20, |store| runaway(store, "creates objects", u64::MAX)),
    (256 << 20, |store| runaway(store, "rewrites 200 objects", 200)),
    (16 << 30, |store| flood(store, 50)),
    (16 << 30, |store| flood(store, 200)),
    (16 << 30, lists),
    (16 << 30, |store| quiet(store, 2)),
    (16 << 30, |store| quiet(store, 20)),
];

type Case = fn(&Store) -> Result<Vec<Figure>>;

const REPORTS: &str = "/registry/example.com/reports/";
const REPORTS_END: &str = "/registry/example.com/reports0";
const RUNAWAY_TIME: Duration = Duration::from_secs(25);
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(60);
const COMPACTION_INTERVAL: Duration = Duration::from_secs(10);
const LOAD_TIME: Duration = Duration::from_secs(15);
const LEASE_UPDATES_PER_SECOND: u32 = 20;

/// The time in which a leader of Kubernetes must renew its Lease.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause of a controller after an error.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The latencies of small updates, of which the failed ones count as [`CALL_TIMEOUT`].
struct Updates {
    sorted: Vec<Duration>,
}

fn runaway(store: &Store, what: &str, objects: u64) -> Result<Vec<Figure>> {
    store.announce(&format!("a runaway that {what}"));
    let value = random::value(50_000);
    let work = async {
        let connections = connect(store, 3).await?;
        let (updates, written) = tokio::join!(
            update_leases(&connections, LEASE_UPDATES_PER_SECOND, RUNAWAY_TIME),
            write(store, 16, objects, &value, RUNAWAY_TIME),
        );
        written?;
        let mut connection = connections[0].clone();
        let all = pb::DeleteRangeRequest {
            key: REPORTS.into(),
            range_end: REPORTS_END.into(),
            prev_kv: false,
        };
        connection.unary::<pb::DeleteRangeResponse>("/etcdserverpb.KV/DeleteRange", &all).await?;
        let began = Instant::now();
        while began.elapsed() < RECOVERY_TIME_MAX
            && put(&mut connection, format!("{REPORTS}new"), &value).await.is_none()
        {
            sleep(10 * RETRY_PAUSE).await;
        }
        anyhow::Ok((updates, began.elapsed()))
    };
    let (updates, recovery) = store.runtime.block_on(async {
        tokio::select! {
            result = work => result,
            Err(error) = compact(store) => Err(error),
        }
    })?;
    let recovery_s = if recovery < RECOVERY_TIME_MAX { recovery.as_secs_f64() } else { f64::NAN };
    Ok(vec![
        updates.failed(&format!("runaway that {what}")),
        Figure::new(format!("  normal again ({what}), s"), recovery_s, Goal::AtMost(60.0)),
    ])
}

fn flood(store: &Store, clients: usize) -> Result<Vec<Figure>> {
    let name = format!("{clients} clients put 1 MiB");
    store.announce(&name);
    let value = random::value(1 << 20);
    let term = store.status()?.raft_term;
    let (updates, written) = store.runtime.block_on(async {
        let connections = connect(store, 3).await?;
        anyhow::Ok(tokio::join!(
            update_leases(&connections, LEASE_UPDATES_PER_SECOND, LOAD_TIME),
            write(store, clients, 200, &value, LOAD_TIME),
        ))
    })?;
    let rate = written? as f64 / LOAD_TIME.as_secs_f64();
    let elections = (store.status()?.raft_term - term) as f64;
    Ok(vec![
        updates.failed(&name),
        updates.p99(&name),
        Figure::new(format!("{name}: their puts/s"), rate, Goal::None),
        Figure::new(format!("{name}: elections"), elections, Goal::AtMost(0.0)),
    ])
}

fn lists(store: &Store) -> Result<Vec<Figure>> {
    let name = "12 clients list 100 MB";
    store.announce(name);
    store.fill(10_000, 10_000, 0)?;
    let all =
        pb::RangeRequest { key: PREFIX.into(), range_end: PREFIX_END.into(), ..Default::default() };
    let list = async |mut connection: Connection| -> Result<()> {
        loop {
            connection.call(connection.method(RANGE)?, framed(&all), false).await?;
        }
    };
    let updates = store.runtime.block_on(async {
        let connections = connect(store, 3).await?;
        let listing = futures::future::try_join_all(connect(store, 12).await?.into_iter().map(list));
        tokio::select! {
            updates = update_leases(&connections, LEASE_UPDATES_PER_SECOND, LOAD_TIME) => Ok(updates),
            Err(error) = listing => Err(error),
        }
    })?;
    Ok(vec![updates.p99(name)])
}

/// A commit of the database has two syncs in both programs.
fn quiet(store: &Store, rate: u32) -> Result<Vec<Figure>> {
    let name = format!("{rate} writes a second");
    store.announce(&name);
    store.fill(10_000, 1000, 0)?;
    let pid = store.cluster.members[0].pid().context("the member has ended")?;
    let sample = async || {
        let page = client::metrics(&store.endpoint(), &Security::default()).await?.body;
        let count = |metric: &str| {
            let value =
                page.lines().find_map(|line| line.strip_prefix(metric)?.parse::<f64>().ok());
            value.with_context(|| format!("the member has no metric {metric}"))
        };
        let syncs = count("etcd_disk_wal_fsync_duration_seconds_count ")?
            + 2.0 * count("etcd_disk_backend_commit_duration_seconds_count ")?;
        anyhow::Ok((syncs, proc::written(pid)? as f64))
    };
    let (before, after) = store.runtime.block_on(async {
        let connections = connect(store, 3).await?;
        // Until the keys above are committed.
        update_leases(&connections, rate, LOAD_TIME / 2).await;
        let before = sample().await?;
        update_leases(&connections, rate, LOAD_TIME).await;
        anyhow::Ok((before, sample().await?))
    })?;
    let seconds = LOAD_TIME.as_secs_f64();
    Ok(vec![
        Figure::new(format!("{name}: syncs/s"), (after.0 - before.0) / seconds, Goal::Ratio(0.45)),
        Figure::new(
            format!("{name}: kB/s"),
            (after.1 - before.1) / seconds / 1e3,
            Goal::Ratio(0.45),
        ),
    ])
}

impl Updates {
    fn failed(&self, name: &str) -> Figure {
        let failed = self.sorted.iter().filter(|took| **took == CALL_TIMEOUT).count();
        let percent = 100.0 * failed as f64 / self.sorted.len() as f64;
        Figure::new(format!("{name}: failed Leases, %"), percent, Goal::AtMost(0.0))
    }

    fn p99(&self, name: &str) -> Figure {
        let p99_ms = self.sorted[self.sorted.len() * 99 / 100].as_secs_f64() * 1e3;
        Figure::new(format!("{name}: p99 of Leases, ms"), p99_ms, Goal::AtMost(100.0))
    }
}

/// Connections to the members in turn.
async fn connect(store: &Store, count: usize) -> Result<Vec<Connection>> {
    let mut connections = Vec::new();
    for endpoint in store.cluster.endpoints().iter().cycle().take(count) {
        connections.push(Connection::open(endpoint).await?);
    }
    Ok(connections)
}

/// Each update begins at its time, whether or not the earlier ones have ended.
async fn update_leases(connections: &[Connection], per_second: u32, time: Duration) -> Updates {
    let began = Instant::now();
    let value = random::value(500);
    let update = async |number: u32| {
        let due = began + Duration::from_secs(number.into()) / per_second;
        sleep_until(due).await;
        let mut connection = connections[number as usize % connections.len()].clone();
        let key = format!("/registry/leases/kube-node-lease/{}", number % 100);
        put(&mut connection, key, &value).await.map_or(CALL_TIMEOUT, |_| due.elapsed())
    };
    let mut sorted = join_all((0..per_second * time.as_secs() as u32).map(update)).await;
    sorted.sort();
    Updates { sorted }
}

/// Returns the number of puts that have succeeded within `time`.
async fn write(
    store: &Store,
    clients: usize,
    objects: u64,
    value: &Bytes,
    time: Duration,
) -> Result<u64> {
    let connections = connect(store, clients).await?;
    let sent = Cell::new(0);
    let written = Cell::new(0);
    let client = async |mut connection: Connection| {
        loop {
            let key = format!("{REPORTS}{}", sent.replace(sent.get() + 1) % objects);
            match put(&mut connection, key, value).await {
                Some(_) => written.update(|count| count + 1),
                None => sleep(RETRY_PAUSE).await,
            }
        }
    };
    let _: Result<Vec<()>, _> = timeout(time, join_all(connections.into_iter().map(client))).await;
    Ok(written.get())
}

/// Compacts as an API server does: after a put, and to the revision of its previous one.
async fn compact(store: &Store) -> Result<()> {
    let mut connection = Connection::open(&store.endpoint()).await?;
    let mut previous = None;
    loop {
        if let Some(next) = put(&mut connection, "compact_rev_key".into(), &Bytes::new()).await
            && let Some(revision) = previous.replace(next)
        {
            let request = pb::CompactionRequest { revision, physical: false };
            // An API server tries again at its next turn.
            let _: Result<pb::CompactionResponse, _> =
                connection.unary("/etcdserverpb.KV/Compact", &request).await;
        }
        sleep(COMPACTION_INTERVAL).await;
    }
}

/// Returns the revision, unless the put fails or is late.
async fn put(connection: &mut Connection, key: String, value: &Bytes) -> Option<i64> {
    let request = pb::PutRequest { key: key.into(), value: value.clone(), ..Default::default() };
    let response: pb::PutResponse =
        timeout(CALL_TIMEOUT, connection.unary(PUT, &request)).await.ok()?.ok()?;
    Some(response.header?.revision)
}
