//! The pipeline: sends each message by its own POST, a few at a time.
//!
//! It is used until the peer has dialled its streams, and for remotes. A worker task is started
//! when messages are queued and ends when the queue is empty.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use http_body_util::Full;
use prost::Message as _;

use crate::caller::Caller;
use crate::client::Resend;
use crate::error::Error;
use crate::peer::Peer;
use crate::peer_status::check_post;
use crate::url::PeerUrl;

/// Answers to POSTs are empty or one line.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// Starts workers for the queued messages.
pub(crate) fn run(caller: &Arc<Caller>, peer: &Arc<Peer>) {
    for _ in 0..peer.pipeline.claim_workers() {
        let task = tokio::spawn(work(caller.clone(), peer.clone()));
        peer.own(task.abort_handle());
    }
}

async fn work(caller: Arc<Caller>, peer: Arc<Peer>) {
    while let Some(message) = peer.pipeline.pop() {
        let body = Bytes::from(message.encode_to_vec());
        let size = body.len();
        let url = peer.pick_url();
        let began = Instant::now();
        let posted = post(&caller, &url, body).await;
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
                    caller.raft.report_removed(peer.id, reason);
                }
            }
        }
    }
}

async fn post(caller: &Caller, url: &PeerUrl, body: Bytes) -> Result<(), Error> {
    let request = caller.post_request(url, "/raft", "application/protobuf", Full::new(body));
    // The message may be a follower's proposal, which must not arrive twice. Raft itself resends
    // the messages that may.
    let exchange = caller.client.exchange(url, request, Resend::Unsent, ANSWER_BYTES_MAX);
    let within = caller.config.timeouts.post;
    let answer = tokio::time::timeout(within, exchange)
        .await
        .map_err(|_| Error::Timeout { url: url.with("/raft"), waited: within })??;
    check_post(&caller.config, url.with("/raft"), answer.status, &answer.headers, &answer.body)
}
