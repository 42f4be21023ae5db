//! The case `watch-latency`: puts one key at a fixed rate and measures the time until each watcher
//! receives the event.

use std::cell::RefCell;
use std::collections::HashMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail};
use api::etcdserverpb::{
    PutRequest, PutResponse, WatchCreateRequest, WatchRequest, WatchResponse, watch_request,
};
use clap::Args;
use cli::number;
use client::{Connection, Exchange};
use connect::Link;
use futures::future::try_join_all;
use prost::Message as _;
use tokio::sync::Notify;

use crate::common::{Common, Ready, VALUE_BYTES_MAX};
use crate::load::{self, Outcome, Plan};
use crate::methods::PUT;
use crate::progress::Progress;
use crate::{cpu, random};

#[derive(Debug, Args)]
pub(crate) struct WatchLatency {
    /// Number of watch streams, distributed over the connections
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = number(1..=WATCHERS_MAX))]
    streams: usize,
    /// Number of watchers on each stream, all on the same key
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = number(1..=WATCHERS_MAX))]
    watchers_per_stream: usize,
    /// Number of puts
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = number(1..=PUTS_MAX))]
    pub(crate) put_total: usize,
    /// Puts per second; they are sent one after the other
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = number(1..=PUTS_MAX))]
    put_rate: usize,
    /// Size of the key
    #[arg(long, value_name = "BYTES", default_value_t = 32, value_parser = number(0..=VALUE_BYTES_MAX))]
    key_size: usize,
    /// Size of each value
    #[arg(long, value_name = "BYTES", default_value_t = 32, value_parser = number(0..=VALUE_BYTES_MAX))]
    val_size: usize,
    /// Request the previous key-value pair in events
    #[arg(long)]
    prevkv: bool,
    #[command(flatten)]
    pub(crate) common: Common,
}

const WATCHERS_MAX: usize = 1_000_000;
const PUTS_MAX: usize = 1_000_000_000;

pub const WATCH: &str = "/etcdserverpb.Watch/Watch";

/// The case fails if an event is missing at this time after the last put.
const EVENT_TIMEOUT: Duration = Duration::from_secs(20);

/// Kinds of latencies in the [`Outcome`].
const KINDS: &[&str] =
    &["put", "event after the put was sent", "event after the response to the put"];
/// The index of the time from a put to an event in [`KINDS`].
pub const EVENT: usize = 1;

pub(crate) fn run(
    flags: &WatchLatency,
    plan: &Plan,
    show: bool,
    ready: Ready<'_>,
) -> Result<Outcome> {
    let streams = flags.streams;
    let watchers = flags.watchers_per_stream;
    let puts = flags.put_total;
    let rate = flags.put_rate;
    let create = WatchCreateRequest {
        key: random::value(flags.key_size),
        prev_kv: flags.prevkv,
        ..Default::default()
    };
    let put = PutRequest {
        key: create.key.clone(),
        value: random::value(flags.val_size),
        ..Default::default()
    };
    load::runtime()?.block_on(async {
        let links = load::links(plan, &plan.access, plan.conns).await?;
        let mut open = Vec::new();
        for index in 0..streams {
            let mut connection = links[index % plan.conns].authorized().await?;
            open.push(subscribe(&mut connection, &create, watchers).await?);
        }
        let shared = Shared {
            sent: RefCell::new(Vec::with_capacity(puts)),
            answered: RefCell::new(Vec::with_capacity(puts)),
            outcome: RefCell::new(Outcome::new("watch-latency", KINDS)),
        };
        ready()?;
        let cpu = cpu::own()?;
        let start = Instant::now();
        let receiving = try_join_all(
            open.into_iter()
                .map(|stream| receive(stream, &shared, watchers, puts)),
        );
        let all_put = Notify::new();
        let sending = async {
            put_all(&links[0], &put, puts, rate as f64, &shared).await?;
            all_put.notify_one();
            Ok(())
        };
        let receiving_in_time = async {
            tokio::select! {
                result = receiving => result,
                () = async { all_put.notified().await; tokio::time::sleep(EVENT_TIMEOUT).await } => {
                    Err(anyhow!("some events were not received within {EVENT_TIMEOUT:?} after the last put"))
                }
            }
        };
        let all = async { tokio::try_join!(sending, receiving_in_time) };
        let mut all = std::pin::pin!(all);
        let mut progress = Progress::new("watch-latency", puts as u64, show);
        loop {
            tokio::select! {
                biased;
                result = &mut all => break drop(result?),
                () = progress.tick() => progress.show(shared.answered.borrow().len() as u64),
            }
        }
        let mut outcome = shared.outcome.replace(Outcome::new("", &[]));
        outcome.elapsed = start.elapsed();
        outcome.client_cpu = cpu::own()?.saturating_sub(cpu);
        Ok(outcome)
    })
}

/// The times at which each put was sent and answered, and the measured latencies.
struct Shared {
    sent: RefCell<Vec<Instant>>,
    answered: RefCell<Vec<Instant>>,
    outcome: RefCell<Outcome>,
}

/// Opens a stream and creates its watchers.
async fn subscribe(
    connection: &mut Connection,
    create: &WatchCreateRequest,
    watchers: usize,
) -> Result<Exchange> {
    let mut stream = connection.exchange(WATCH).await?;
    let request = WatchRequest {
        request_union: Some(watch_request::RequestUnion::CreateRequest(create.clone())),
    };
    for _ in 0..watchers {
        stream.send(&request)?;
    }
    for _ in 0..watchers {
        let answer: WatchResponse = stream.next().await?.context("the watch stream ended")?;
        if !answer.created || answer.canceled {
            bail!("a watcher was not created: {:?}", answer.cancel_reason);
        }
    }
    Ok(stream)
}

/// Reads the events of one stream until each watcher has received an event for each put.
async fn receive(
    mut stream: Exchange,
    shared: &Shared,
    watchers: usize,
    puts: usize,
) -> Result<()> {
    // Number of events received, by watcher. Events of one key arrive in order.
    let mut seen: HashMap<i64, usize> = HashMap::new();
    let mut left = watchers * puts;
    while left > 0 {
        let answer: WatchResponse = stream.next().await?.context("the watch stream ended")?;
        if answer.canceled {
            bail!("watcher {} was canceled: {:?}", answer.watch_id, answer.cancel_reason);
        }
        let now = Instant::now();
        let seen = seen.entry(answer.watch_id).or_default();
        let mut outcome = shared.outcome.borrow_mut();
        let events = answer.events.iter();
        outcome.bytes += events.map(|event| event.encoded_len() as u64).sum::<u64>();
        for _ in &answer.events {
            let sent = *shared
                .sent
                .borrow()
                .get(*seen)
                .context("received an event for a put that was not sent")?;
            // An event may arrive before the response to its put.
            let answered = shared.answered.borrow().get(*seen).copied().unwrap_or(now);
            outcome.record(EVENT, now - sent);
            outcome.record(2, now.saturating_duration_since(answered));
            *seen += 1;
            left = left.checked_sub(1).context("received more events than puts were sent")?;
        }
    }
    Ok(())
}

async fn put_all(
    link: &Link,
    put: &PutRequest,
    puts: usize,
    rate: f64,
    shared: &Shared,
) -> Result<()> {
    let start = Instant::now();
    for number in 0..puts {
        let due = start + Duration::from_secs_f64(number as f64 / rate);
        tokio::time::sleep_until(due.into()).await;
        let sent = Instant::now();
        shared.sent.borrow_mut().push(sent);
        let _: PutResponse = link
            .unary(PUT, put)
            .await
            .context("a put failed, so the expected number of events is unknown")?;
        shared.answered.borrow_mut().push(Instant::now());
        shared.outcome.borrow_mut().record(0, sent.elapsed());
    }
    Ok(())
}
