//! The pipeline: sends each message by its own POST, a few at a time.
//!
//! It is used until the peer has dialled its streams, and for remotes. A worker task is started
//! when messages are queued and ends when the queue is empty.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use parking_lot::Mutex;
use prost::Message as _;
use raftpb::Message;

use crate::client::Resend;
use crate::error::Error;
use crate::peer::Peer;
use crate::peer_status::check_post;
use crate::stream_writer::weight;
use crate::transport::Shared;
use crate::url::PeerUrl;

/// Answers to POSTs are empty or one line.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// The messages queued for one peer.
pub(crate) struct Pipeline {
    messages_max: usize,
    bytes_max: usize,
    workers_max: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    queue: VecDeque<Message>,
    bytes: usize,
    workers: usize,
}

impl Pipeline {
    pub(crate) fn new(messages_max: usize, bytes_max: usize, workers_max: usize) -> Pipeline {
        Pipeline { messages_max, bytes_max, workers_max, state: Mutex::new(State::default()) }
    }

    /// `false`: the queue is full, and the message was dropped.
    pub(crate) fn push(&self, message: Message) -> bool {
        let bytes = weight(&message);
        let mut state = self.state.lock();
        let full = state.queue.len() >= self.messages_max
            || (state.bytes > 0 && state.bytes + bytes > self.bytes_max);
        if !full {
            state.bytes += bytes;
            state.queue.push_back(message);
        }
        !full
    }

    /// Returns how many workers to start for the queue, and counts them as started.
    fn claim_workers(&self) -> usize {
        let mut state = self.state.lock();
        let more = state.queue.len().min(self.workers_max - state.workers.min(self.workers_max));
        state.workers += more;
        more
    }

    /// The next message. `None`: the worker must end, and is no longer counted.
    fn pop(&self) -> Option<Message> {
        let mut state = self.state.lock();
        match state.queue.pop_front() {
            Some(message) => {
                state.bytes -= weight(&message);
                Some(message)
            }
            None => {
                state.workers -= 1;
                None
            }
        }
    }
}

/// Starts workers for the queued messages.
pub(crate) fn run(shared: &Arc<Shared>, peer: &Arc<Peer>) {
    for _ in 0..peer.pipeline.claim_workers() {
        let task = tokio::spawn(work(shared.clone(), peer.clone()));
        peer.own(task.abort_handle());
    }
}

async fn work(shared: Arc<Shared>, peer: Arc<Peer>) {
    while let Some(message) = peer.pipeline.pop() {
        let body = Bytes::from(message.encode_to_vec());
        let size = body.len();
        let url = peer.pick_url();
        let began = Instant::now();
        let posted = post(&shared, &url, body).await;
        match posted {
            Ok(()) => {
                peer.stats.add_sent(size);
                peer.succeeded();
            }
            Err(error) => {
                peer.url_failed(&url);
                peer.stats.add_sent_failure();
                peer.failed(began, "pipeline", "write", &error.to_string());
                peer.report_unreachable();
                if let Error::Removed { reason, .. } = &error {
                    shared.raft.report_removed(peer.id, reason);
                }
            }
        }
    }
}

async fn post(shared: &Shared, url: &PeerUrl, body: Bytes) -> Result<(), Error> {
    let request = post_request(shared, url, "/raft", "application/protobuf", Full::new(body));
    // The message may be a follower's proposal, which must not arrive twice. Raft itself resends
    // the messages that may.
    let exchange = shared.pipeline_client.exchange(url, request, Resend::Unsent, ANSWER_BYTES_MAX);
    let within = shared.config.timeouts.post;
    let answer = tokio::time::timeout(within, exchange)
        .await
        .map_err(|_| Error::Timeout { url: url.with("/raft"), waited: within })??;
    check_post(&shared.config, url.with("/raft"), answer.status, &answer.headers, &answer.body)
}

/// A POST with etcd's headers, for messages and snapshots.
pub(crate) fn post_request<B>(
    shared: &Shared,
    url: &PeerUrl,
    path: &'static str,
    content_type: &'static str,
    body: B,
) -> Request<B> {
    let mut request = Request::new(body);
    *request.method_mut() = http::Method::POST;
    *request.uri_mut() = http::Uri::from_static(path);
    let headers = request.headers_mut();
    shared.identify(headers, url);
    headers.insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static(content_type));
    request
}
