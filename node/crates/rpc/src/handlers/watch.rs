//! The Watch service (etcd `v3rpc/watch.go`).
//!
//! One task for each stream reads requests and sends responses. It takes responses from the
//! stream's queue only as fast as the client reads; a slow client fills only its own queue. The
//! task holds no events while it waits, so that the hub can drop them. While the task is idle, the
//! applier may send events instead (`direct`). While this member is sick, the events come from a peer
//! (`supply`).

mod creator;
mod direct;
pub(crate) mod permit;
mod supply;

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::etcdserverpb as pb;
use api::etcdserverpb::watch_request::RequestUnion;
use failpoint::failpoint;
use marks::mark;
use mvcc::watch::{Response, WatchStream, fragments};
use tokio::sync::{Mutex, Notify};

use self::creator::Creator;
use self::direct::Direct;
use self::supply::Supply;
use super::reader::Reader;
use super::unconfirmed::Unconfirmed;
use crate::call::admission;
use crate::call::context::{CallInfo, Context};
use crate::call::stream::{Encode, Requests, Responses, Room, Sender};
use crate::call::withdrawal;
use crate::shared::cold_reads::without_disk;
use crate::status::Status;

/// Encoded responses between the stream's queue and the socket.
const RESPONSES_WAITING: usize = 16;

/// With this many queued answers to requests, the next request is not read yet (etcd
/// `ctrlStreamBufLen`).
const ANSWERS_WAITING_MAX: usize = 16;

/// The time for the last progress notifications of a stream that is sent away.
const FAREWELL_TIME_MAX: Duration = Duration::from_millis(500);

const FAREWELL_POLL: Duration = Duration::from_millis(5);

/// `Watch.Watch`
pub(crate) async fn watch(
    context: Arc<Context>,
    call: CallInfo,
    requests: impl Requests,
    encode: Encode<pb::WatchResponse>,
) -> Result<Responses, Status> {
    let (sender, responses) = Sender::new(&context.shared.memory, RESPONSES_WAITING, encode);
    tokio::spawn(async move {
        let result = serve(&context, call, requests, &sender).await;
        sender.end(result).await;
    });
    Ok(responses)
}

async fn serve(
    context: &Arc<Context>,
    call: CallInfo,
    requests: impl Requests,
    sender: &Sender<pb::WatchResponse>,
) -> Result<(), Status> {
    let wake = Arc::new(Notify::new());
    let unconfirmed = Arc::new(Unconfirmed::new(context.clone(), call.credentials.clone()));
    let direct = Direct {
        context: context.clone(),
        unconfirmed: unconfirmed.clone(),
        bypass: sender.bypass(),
    };
    let mvcc = context.member.state.get().mvcc.clone();
    let stream = mvcc
        .watch_stream_with_sink(context.due_streams.wake(wake.clone()), Box::new(direct.clone()));
    let reader = Reader::new(context.clone(), call.credentials.clone());
    stream.set_permit(reader.clone());
    let stream = Arc::new(stream);
    let _listed = context.list_for_usage(&call, &stream);
    let capacity = Notify::new();
    let mut stopping = context.member.lifecycle.stopping();
    let supply = Supply::new(context, &call, &stream, &reader, &unconfirmed);
    let creator = Creator {
        context,
        call: &call,
        reader: &reader,
        unconfirmed: &unconfirmed,
        stream: &stream,
        supply: &supply,
    };
    let result = tokio::select! {
        result = read_requests(&creator, requests, &capacity) => result,
        status = supply.run() => Err(status),
        result = send_responses(&direct, &reader, &stream, &wake, &capacity, sender) => result,
        status = unconfirmed.confirm() => Err(status),
        status = admission::leader_lost(context), if call.require_leader => Err(status),
        status = send_away(context, &call, &stream) => Err(status),
        () = sender.closed() => Ok(()),
        _ = stopping.wait_for(Option::is_some) => Err(api::Error::Stopped.into()),
    };
    if result.as_ref().err().is_none_or(|status| status.code == api::Code::Canceled) {
        remove_in_turn(stream, &context.shared.removing_watchers).await;
    }
    result
}

/// Returns the error with which a member that is stuck ends the stream. The client resumes each watcher
/// after the last revision that it has seen, which for a quiet one may be compacted. So each first gets a
/// progress notification.
async fn send_away(context: &Context, call: &CallInfo, stream: &WatchStream) -> Status {
    let status = withdrawal::sends_watches_away(context, call).await;
    let deadline = Instant::now() + FAREWELL_TIME_MAX;
    let drained = async || {
        while stream.waiting() > 0 && Instant::now() < deadline {
            tokio::time::sleep(FAREWELL_POLL).await;
        }
    };
    // A full queue would drop the notifications.
    drained().await;
    stream.announce_progress();
    drained().await;
    status
}

/// Removes the watchers of a client that has gone. The streams of a connection end at the same time,
/// and would otherwise all run before the next request of another client.
async fn remove_in_turn(stream: Arc<WatchStream>, turn: &Mutex<()>) {
    // A small stream is created faster than it would get its turn, so those would pile up.
    const WATCHERS_MIN: usize = 64;
    if stream.lag().watchers < WATCHERS_MIN {
        return;
    }
    let _turn = turn.lock().await;
    tokio::task::yield_now().await;
    drop(stream);
}

/// Returns when the client has reset the stream.
async fn read_requests(
    creator: &Creator<'_>,
    mut requests: impl Requests,
    capacity: &Notify,
) -> Result<(), Status> {
    let Creator { context, stream, supply, .. } = creator;
    loop {
        while stream.waiting_answers() >= ANSWERS_WAITING_MAX {
            capacity.notified().await;
        }
        let request = match requests.next::<pb::WatchRequest>().await {
            Ok(Some(request)) => request,
            // The client sends no more requests. Events are sent until it ends the stream.
            Ok(None) => return std::future::pending().await,
            Err(status) if status.code == api::Code::Canceled => {
                return Err(api::Error::WatchCanceled.into());
            }
            Err(status) => {
                let stats = &context.member.stats;
                stats.count_stream_failure("receive", "watch");
                return Err(status);
            }
        };
        match request.request_union {
            Some(RequestUnion::CreateRequest(create)) => creator.create(&create).await?,
            Some(RequestUnion::CancelRequest(cancel)) => stream.cancel(cancel.watch_id),
            Some(RequestUnion::ProgressRequest(_)) => supply.request_progress(),
            None => tracing::info!("ignored a watch request of no type"),
        }
    }
}

async fn send_responses(
    direct: &Direct,
    reader: &Reader,
    stream: &Arc<WatchStream>,
    wake: &Notify,
    capacity: &Notify,
    sender: &Sender<pb::WatchResponse>,
) -> Result<(), Status> {
    let context = &direct.context;
    let unconfirmed = &direct.unconfirmed;
    let interval = progress_interval(context.config.watch_progress_notify_interval);
    let mut progress = tokio::time::interval_at((Instant::now() + interval).into(), interval);
    progress.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    // Kept while the hub reads dropped events again, which are then sent without another wait.
    let mut awaited: Option<Room<'_>> = None;
    loop {
        let Some(response) = next_response(context, stream).await? else {
            tokio::select! {
                () = wake.notified() => {}
                _ = progress.tick() => stream.progress_tick(),
            }
            continue;
        };
        if matches!(response, Response::Canceled { cause: mvcc::watch::Cancellation::Denied, .. })
            && !reader.has_user()
        {
            // A client that has a password then logs in, and resumes its watches on a new stream.
            let text = "quorate: authentication was enabled after this stream was opened; log in, and create the watches again";
            return Err(Status::new(api::Code::Unavailable, text));
        }
        capacity.notify_one();
        let room = awaited.take();
        if room.is_none() && direct.send_from_task(stream.mvcc(), &response).await {
            continue;
        }
        // This reads the previous pairs, which the events then keep.
        let bytes = match without_disk(|| response.events_bytes(stream.mvcc().as_ref())) {
            Some(bytes) => bytes,
            None => {
                let mvcc = stream.mvcc().clone();
                let response = response.clone();
                Box::pin(context.cold_reads.run(move || response.events_bytes(mvcc.as_ref())))
                    .await?
            }
        };
        let room = room.filter(|room| room.fits(bytes));
        let Some(room) = room.or_else(|| sender.try_room(bytes)) else {
            mark!("watch stream waits for its client");
            stream.put_back(response);
            awaited = sender.room(bytes).await;
            if awaited.is_none() {
                return Ok(());
            }
            continue;
        };
        unconfirmed.check()?;
        let may_fragment = response.may_fragment();
        let message = response
            .into_message(stream.mvcc().as_ref())
            .map_err(|error| Status::from(context.member.watch_error(&error)))?;
        failpoint!("beforeSendWatchResponse", await if !message.created && !message.canceled);
        let parts = if may_fragment {
            fragments(message, context.config.message_bytes_max())
        } else {
            vec![message]
        };
        let mut room = Some(room);
        for mut part in parts {
            context.fill(&mut part.header);
            context.member.stats.events.inc_by(part.events.len() as u64);
            if let Some(room) = room.take() {
                sender.send(room, &part);
                continue;
            }
            stream.stall();
            if !sender.message(&part).await {
                return Ok(());
            }
        }
    }
}

/// [`WatchStream::next`], which reads previous pairs to limit the size of the response.
async fn next_response(
    context: &Context,
    stream: &Arc<WatchStream>,
) -> Result<Option<Response>, api::Error> {
    let mut next = None;
    if without_disk(|| next = stream.next()).is_some() {
        return Ok(next);
    }
    // The cold pairs were not counted, so it may be too large.
    if let Some(response) = next {
        stream.put_back(response);
    }
    let stream = stream.clone();
    Box::pin(context.cold_reads.run(move || stream.next())).await
}

/// The interval with up to a tenth more, so that the streams do not all send at the same time.
fn progress_interval(interval: Duration) -> Duration {
    let spread = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .map_or(0, |since| since.subsec_nanos() % 1000);
    interval + interval / 10 * spread / 1000
}

#[cfg(test)]
mod tests {
    use backend::{Backend, Options};
    use futures::FutureExt as _;

    use super::*;
    use crate::shared::due::Due;

    #[tokio::test]
    async fn only_a_stream_with_many_watchers_waits_for_its_removal() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Arc::new(platform::RealDisk);
        let file = dir.path().join("db");
        let (backend, mut writer, _committer) =
            Backend::open(disk, &file, Options::default()).unwrap();
        let (mvcc, ..) = mvcc::Mvcc::open(backend, &mut writer).unwrap();
        for (watchers, at_once) in [(1, true), (1000, false)] {
            let stream = mvcc.watch_stream(Due::default().wake(Arc::default()));
            for _ in 0..watchers {
                stream.create(&pb::WatchCreateRequest { key: "k".into(), ..Default::default() });
            }
            let removed = remove_in_turn(Arc::new(stream), &Mutex::default()).now_or_never();
            assert_eq!(removed.is_some(), at_once, "{watchers} watchers");
        }
    }
}
