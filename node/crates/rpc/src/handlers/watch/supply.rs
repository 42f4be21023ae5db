//! Supplies the watchers of one stream with the events of a peer, while this member relays.
//!
//! The watchers stay in the hub, which ignores what they already have (`mvcc::watch`, `supply.rs`). This
//! task has a copy of each on a watch stream at the peer. Whatever goes wrong there, it drops that
//! stream and opens another one from the revisions that the watchers then need.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::watch_request::RequestUnion;
use client::Exchange;
use marks::mark;
use mvcc::watch::{Supplied, WatchStream};
use prost::Message as _;
use server::member::access::Vouched;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::call::context::{CallInfo, Context};
use crate::call::relay::{self, Encoded, Relay, Relayed};
use crate::handlers::reader::Reader;
use crate::handlers::unconfirmed::Unconfirmed;
use crate::status::Status;

/// How often the peer is asked for its progress. A quiet watcher must advance too, because this member
/// may later catch up by a snapshot that has been compacted.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// The pause before the next stream, and between two attempts to queue a response.
const PAUSE: Duration = Duration::from_millis(50);

/// A response waits this long for a client that does not read. Then its memory is released.
const FULL_WAIT: Duration = Duration::from_secs(1);

/// A watcher whose next revision the peer has compacted waits this long for this member's own store, as
/// it would with etcd. Then it is cancelled: its client's other calls work, so it would go on with old data.
const STRANDED_TIME_MAX: Duration = Duration::from_secs(10);

/// The supply of one stream.
pub(super) struct Supply<'a> {
    context: &'a Context,
    call: &'a CallInfo,
    stream: &'a WatchStream,
    reader: &'a Reader,
    unconfirmed: &'a Unconfirmed,
    /// Whether the client waits for a progress notification that the peer should give.
    wants_progress: AtomicBool,
    /// Notified of a new watcher, and of a progress request.
    changed: Notify,
}

/// The copies of the watchers at the peer, by their numbers in [`WatchStream::needs`].
struct Copies<'a> {
    stream: &'a WatchStream,
    exchange: Exchange,
    copies: BTreeMap<i64, Copy>,
    last_number: i64,
    /// The watchers that the peer cannot supply, the oldest first.
    stranded: Vec<Stranded>,
}

struct Stranded {
    number: i64,
    compact_revision: i64,
    since: Instant,
}

struct Copy {
    /// Its start revision.
    from: i64,
    /// Whether the peer has created it. An earlier progress notification does not cover it.
    is_created: bool,
}

impl<'a> Supply<'a> {
    pub(super) fn new(
        context: &'a Context,
        call: &'a CallInfo,
        stream: &'a WatchStream,
        reader: &'a Reader,
        unconfirmed: &'a Unconfirmed,
    ) -> Self {
        let wants_progress = AtomicBool::new(false);
        Self { context, call, stream, reader, unconfirmed, wants_progress, changed: Notify::new() }
    }

    /// Has the peer check the permission for a new watcher, because the users and roles of this member
    /// are old. Returns the peer's revision; `None` if this member does not relay.
    pub(super) async fn permit(&self, range: &pb::RangeRequest) -> Option<Result<i64, Status>> {
        relay::peer_for(self.context, self.call)?;
        let count = pb::RangeRequest { count_only: true, ..range.clone() };
        let count = Encoded(count.encode_to_vec().into());
        let path = "/etcdserverpb.KV/Range";
        let counted = Box::pin(relay::unary(self.context, self.call, path, Relay::Read, &count));
        Some(counted.await?.and_then(|counted| {
            let header = pb::RangeResponse::decode(counted).ok().and_then(|counted| counted.header);
            header.map(|header| header.revision).ok_or_else(Status::undecodable)
        }))
    }

    /// To be called after a watcher was created.
    pub(super) fn note_created(&self) {
        self.changed.notify_one();
    }

    /// Handles a progress request of the client.
    pub(super) fn request_progress(&self) {
        if relay::peer_for(self.context, self.call).is_none() {
            return self.stream.request_progress();
        }
        self.wants_progress.store(true, Ordering::Relaxed);
        self.changed.notify_one();
    }

    /// Supplies the watchers whenever this member relays.
    pub(super) async fn run(&self) -> Infallible {
        let mut relay = self.context.member.health.relay_changes();
        loop {
            let _ = relay.wait_for(|relay| relay.is_some() && !self.call.origin.is_relayed).await;
            // Boxed, so that the tasks of other streams stay small.
            Box::pin(self.supply()).await;
            self.answer_progress();
            tokio::time::sleep(PAUSE).await;
            while self.stream.waiting() > 0 {
                tokio::time::sleep(PAUSE).await;
            }
            // A login that this member has lacked may be applied now.
            if let Some(user) = self.context.member.user_of(&self.call.credentials) {
                self.reader.set_user(user);
            }
        }
    }

    /// Runs one stream at the peer, until it fails or the relay ends.
    async fn supply(&self) -> Option<()> {
        let vouched = match self.reader.user().filter(|_| self.unconfirmed.is_empty()) {
            Some(user) => Some(Vouched { user: user.to_owned(), auth_version: None }),
            None => self.context.member.vouch_for(&self.call.credentials),
        };
        let path = "/etcdserverpb.Watch/Watch";
        let Relayed { exchange, peer } =
            relay::open(self.context, self.call, path, Relay::ByHandler, vouched).await?;
        let mut copies = Copies {
            stream: self.stream,
            exchange,
            copies: BTreeMap::new(),
            last_number: 0,
            stranded: Vec::new(),
        };
        let mut ticks = tokio::time::interval(PROGRESS_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut ends = std::pin::pin!(relay::ends(self.context, peer));
        copies.add_new()?;
        loop {
            tokio::select! {
                () = &mut ends => return None,
                () = self.changed.notified() => {
                    copies.add_new()?;
                    if self.wants_progress.load(Ordering::Relaxed) {
                        copies.request_progress()?;
                    }
                }
                _ = ticks.tick() => {
                    // The peer does not answer while a copy begins after its current revision.
                    self.answer_progress();
                    copies.request_progress()?;
                    copies.end_stranded()?;
                }
                received = relay::receive(&self.context.shared.memory, &mut copies.exchange) => {
                    let response = pb::WatchResponse::decode(received.ok()?.ok()??).ok()?;
                    copies.receive(&response).await?;
                    if is_progress(&response) {
                        self.answer_progress();
                    }
                }
            }
        }
    }

    fn answer_progress(&self) {
        if self.wants_progress.swap(false, Ordering::Relaxed) {
            self.stream.request_progress();
        }
    }
}

/// Each method returns `None` if the stream at the peer must be dropped.
impl Copies<'_> {
    fn add_new(&mut self) -> Option<()> {
        for create in self.stream.needs(self.last_number) {
            self.last_number = self.last_number.max(create.watch_id);
            let copy = Copy { from: create.start_revision, is_created: false };
            self.copies.insert(create.watch_id, copy);
            self.send(RequestUnion::CreateRequest(create))?;
        }
        Some(())
    }

    fn request_progress(&mut self) -> Option<()> {
        self.send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}))
    }

    async fn receive(&mut self, response: &pb::WatchResponse) -> Option<()> {
        let number = response.watch_id;
        let revision = response.header.as_ref()?.revision;
        if is_progress(response) {
            let created = self.copies.iter().filter(|(_, copy)| copy.is_created);
            for number in created.map(|(number, _)| *number).collect::<Vec<_>>() {
                self.pass_on(number, revision, &[]).await?;
            }
        } else if response.compact_revision != 0 {
            mark!("peer has compacted what a relayed watcher needs");
            let compact_revision = response.compact_revision;
            if !self.stream.supply_compacted(number, compact_revision, true) {
                self.stranded.push(Stranded { number, compact_revision, since: Instant::now() });
            }
            self.cancel(number)?;
        } else if response.canceled {
            // If the permission has ended, this member cancels the watcher when it applies that.
            self.copies.remove(&number);
        } else if response.created {
            self.copies.get_mut(&number)?.is_created = true;
        } else {
            mark!("watcher gets its events from a peer");
            self.pass_on(number, revision, &response.events).await?;
        }
        Some(())
    }

    async fn pass_on(
        &mut self,
        number: i64,
        through: i64,
        events: &[api::mvccpb::Event],
    ) -> Option<()> {
        let Some(Copy { from, .. }) = self.copies.get(&number) else {
            return Some(());
        };
        let deadline = Instant::now() + FULL_WAIT;
        loop {
            match self.stream.supply(number, *from, through, events) {
                Supplied::Done => return Some(()),
                Supplied::Gone => return self.cancel(number),
                Supplied::Full if Instant::now() < deadline => tokio::time::sleep(PAUSE).await,
                Supplied::Full | Supplied::Gap => return None,
            }
        }
    }

    /// A watcher that this member's store has moved on meanwhile gets a copy on the next stream.
    fn end_stranded(&mut self) -> Option<()> {
        let mut have_ended = true;
        for stranded in self.stranded.extract_if(.., |one| one.since.elapsed() > STRANDED_TIME_MAX)
        {
            have_ended &=
                self.stream.supply_compacted(stranded.number, stranded.compact_revision, false);
        }
        have_ended.then_some(())
    }

    fn cancel(&mut self, watch_id: i64) -> Option<()> {
        self.copies.remove(&watch_id);
        self.send(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }))
    }

    fn send(&mut self, request: RequestUnion) -> Option<()> {
        self.exchange.send(&pb::WatchRequest { request_union: Some(request) }).ok()
    }
}

/// Whether it is the progress notification for all watchers of a stream.
fn is_progress(response: &pb::WatchResponse) -> bool {
    response.watch_id == -1 && !response.created && !response.canceled
}
