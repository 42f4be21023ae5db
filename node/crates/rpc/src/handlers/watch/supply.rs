//! Supplies the watchers of one stream with the events of a peer, while this member relays.
//!
//! The watchers stay in the hub, which ignores what they already have (`mvcc::watch`, `supply.rs`). This
//! task has a copy of each on a watch stream at the peer. Whatever goes wrong there, it drops that
//! stream and opens another one from the revisions that the watchers then need.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use api::etcdserverpb as pb;
use api::etcdserverpb::watch_request::RequestUnion;
use client::Exchange;
use marks::mark;
use mvcc::watch::{Permitted, Supplied, WatchStream};
use prost::Message as _;
use server::member::access::Vouched;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::permit::{self, WatchPermit};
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
    /// The highest revision that a peer has reported; 0 if there is none.
    peer_revision: AtomicI64,
    /// Notified of a new watcher, and of a progress request.
    changed: Notify,
}

/// Why the stream at the peer is dropped.
enum Dropped {
    /// Another one is opened if this member still relays.
    Again,
    /// The peer does not permit a copy. Its watcher would stay silent, so its client must ask again.
    Refused,
}

/// The copies of the watchers at the peer, by their numbers in [`WatchStream::needs`].
struct Copies<'a> {
    stream: &'a WatchStream,
    peer_revision: &'a AtomicI64,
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
    /// The revision that the watcher needed when the copy was made.
    needed: i64,
    /// The first revision of its next response.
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
        Self {
            context,
            call,
            stream,
            reader,
            unconfirmed,
            wants_progress: AtomicBool::new(false),
            peer_revision: AtomicI64::new(0),
            changed: Notify::new(),
        }
    }

    /// Has the peer check the permission for a new watcher. `None` if this member does not relay.
    pub(super) async fn permit(
        &self,
        range: &pb::RangeRequest,
    ) -> Option<Result<Permitted, Status>> {
        relay::peer_for(self.context, self.call)?;
        let range = Encoded(range.encode_to_vec().into());
        let response = relay::unary(self.context, self.call, permit::PATH, Relay::Read, &range);
        Some(Box::pin(response).await?.and_then(|response| {
            let permit = WatchPermit::decode(response).map_err(|_| Status::undecodable())?;
            self.reader.set_user(permit.user);
            self.peer_revision.fetch_max(permit.revision, Ordering::Relaxed);
            Ok(Permitted { revision: permit.revision, version: permit.auth_version })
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

    /// Supplies the watchers whenever this member relays. Returns only with an error for the stream.
    pub(super) async fn run(&self) -> Status {
        let mut relay = self.context.member.health.relay_changes();
        loop {
            let _ = relay.wait_for(|relay| relay.is_some() && !self.call.origin.is_relayed).await;
            // Boxed, so that the tasks of other streams stay small.
            if let Err(Dropped::Refused) = Box::pin(self.supply()).await {
                let text = "quorate: this member is sick, and its peer does not permit a watch of this stream; create the watches again";
                return Status::new(api::Code::Unavailable, text);
            }
            self.answer_progress();
            tokio::time::sleep(PAUSE).await;
            while self.stream.waiting() > 0 {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    /// Runs one stream at the peer, until it fails or the relay ends.
    async fn supply(&self) -> Result<(), Dropped> {
        // The first watcher names the user.
        while self.stream.lag().watchers == 0 {
            self.answer_progress();
            self.changed.notified().await;
        }
        let vouched = match self.reader.user().filter(|_| self.unconfirmed.is_empty()) {
            Some(user) => Some(Vouched { user: user.to_owned(), auth_version: None }),
            None => self.context.member.vouch_for(&self.call.credentials),
        };
        let path = "/etcdserverpb.Watch/Watch";
        let opened = relay::open(self.context, self.call, path, Relay::ByHandler, vouched).await;
        let Some(Relayed { exchange, peer }) = opened else {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            return Ok(());
        };
        let mut copies = Copies {
            stream: self.stream,
            peer_revision: &self.peer_revision,
            exchange,
            copies: BTreeMap::new(),
            last_number: 0,
            stranded: Vec::new(),
        };
        let mut ticks = tokio::time::interval(PROGRESS_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut ends = std::pin::pin!(relay::ends(self.context, peer));
        let mut was_progress_wanted = false;
        copies.add_new()?;
        loop {
            tokio::select! {
                () = &mut ends => return Ok(()),
                () = self.changed.notified() => {
                    copies.add_new()?;
                    if self.wants_progress.load(Ordering::Relaxed) {
                        copies.request_progress()?;
                    }
                }
                _ = ticks.tick() => {
                    // The peer does not answer while a copy begins after its current revision.
                    if was_progress_wanted {
                        self.answer_progress();
                    }
                    was_progress_wanted = self.wants_progress.load(Ordering::Relaxed);
                    copies.request_progress()?;
                    copies.end_stranded()?;
                }
                received = relay::receive(&self.context.shared.memory, &mut copies.exchange) => {
                    let Ok(Ok(Some(encoded))) = received else { return Ok(()) };
                    let response = pb::WatchResponse::decode(encoded).map_err(|_| Dropped::Again)?;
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

impl Copies<'_> {
    fn add_new(&mut self) -> Result<(), Dropped> {
        for mut create in self.stream.needs(self.last_number) {
            self.last_number = self.last_number.max(create.watch_id);
            let needed = create.start_revision;
            // A copy that begins in the peer's future would keep it from reporting its progress.
            let from = match self.peer_revision.load(Ordering::Relaxed) {
                0 => needed,
                known => needed.min(known),
            };
            create.start_revision = from;
            self.copies.insert(create.watch_id, Copy { needed, from, is_created: false });
            self.send(RequestUnion::CreateRequest(create))?;
        }
        Ok(())
    }

    fn request_progress(&mut self) -> Result<(), Dropped> {
        self.send(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}))
    }

    async fn receive(&mut self, response: &pb::WatchResponse) -> Result<(), Dropped> {
        let number = response.watch_id;
        let revision = response.header.as_ref().ok_or(Dropped::Again)?.revision;
        let compact_revision = response.compact_revision;
        self.peer_revision.fetch_max(revision.max(compact_revision), Ordering::Relaxed);
        if is_progress(response) {
            let created = self.copies.iter().filter(|(_, copy)| copy.is_created);
            for number in created.map(|(number, _)| *number).collect::<Vec<_>>() {
                self.pass_on(number, revision, &[]).await?;
            }
            return Ok(());
        }
        if response.created && response.canceled {
            return Err(Dropped::Refused);
        }
        // The others have been cancelled by this member.
        let Some(copy) = self.copies.get_mut(&number) else { return Ok(()) };
        if compact_revision != 0 {
            mark!("peer has compacted what a relayed watcher needs");
            if compact_revision <= copy.needed {
                return Err(Dropped::Again);
            }
            if !self.stream.supply_compacted(number, compact_revision, true) {
                self.stranded.push(Stranded { number, compact_revision, since: Instant::now() });
            }
            self.cancel(number)
        } else if response.canceled {
            Err(Dropped::Refused)
        } else if response.created {
            copy.is_created = true;
            Ok(())
        } else {
            mark!("watcher gets its events from a peer");
            self.pass_on(number, revision, &response.events).await
        }
    }

    async fn pass_on(
        &mut self,
        number: i64,
        through: i64,
        events: &[api::mvccpb::Event],
    ) -> Result<(), Dropped> {
        let Some(Copy { from, .. }) = self.copies.get_mut(&number) else {
            return Ok(());
        };
        let deadline = Instant::now() + FULL_WAIT;
        loop {
            match self.stream.supply(number, *from, through, events) {
                Supplied::Done => {
                    // If the hub drops these events again, the next response must find the gap.
                    *from = through.saturating_add(1).max(*from);
                    return Ok(());
                }
                Supplied::Gone => return self.cancel(number),
                Supplied::Full if Instant::now() < deadline => tokio::time::sleep(PAUSE).await,
                Supplied::Full | Supplied::Gap => return Err(Dropped::Again),
            }
        }
    }

    /// A watcher that this member's store has moved on meanwhile gets a copy on the next stream.
    fn end_stranded(&mut self) -> Result<(), Dropped> {
        let mut have_ended = true;
        let is_due = |stranded: &mut Stranded| stranded.since.elapsed() > STRANDED_TIME_MAX;
        for Stranded { number, compact_revision, .. } in self.stranded.extract_if(.., is_due) {
            have_ended &= self.stream.supply_compacted(number, compact_revision, false);
        }
        if have_ended { Ok(()) } else { Err(Dropped::Again) }
    }

    fn cancel(&mut self, watch_id: i64) -> Result<(), Dropped> {
        self.copies.remove(&watch_id);
        self.send(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }))
    }

    fn send(&mut self, request: RequestUnion) -> Result<(), Dropped> {
        let request = pb::WatchRequest { request_union: Some(request) };
        self.exchange.send(&request).map_err(|_| Dropped::Again)
    }
}

/// Whether it is the progress notification for all watchers of a stream.
fn is_progress(response: &pb::WatchResponse) -> bool {
    response.watch_id == -1 && !response.created && !response.canceled
}
