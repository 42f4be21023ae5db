//! A watch of all keys. A task receives its responses, so that an upload does not delay their times.

use std::convert::Infallible;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use api::etcdserverpb::watch_request::RequestUnion;
use api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use jiff::Timestamp;
use prost::Message as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::member::{CALL_TIMEOUT, Member, within};
use crate::wait;

/// Responses of this size may wait during an upload; beyond that the member holds the events back.
const WAITING_BYTES_MAX: usize = 16 << 20;

/// It ends when it is dropped.
pub struct Watch {
    responses: mpsc::UnboundedReceiver<(WatchResponse, Timestamp, OwnedSemaphorePermit)>,
    task: JoinHandle<Result<Infallible>>,
}

impl Watch {
    /// Watches from this revision on.
    pub fn start(member: &Member, start_revision: i64) -> Result<Self> {
        let mut connection = member.connection()?;
        let call = connection.exchange("/etcdserverpb.Watch/Watch");
        let mut stream = within(CALL_TIMEOUT, call)?;
        stream.send(&WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest {
                key: "\0".into(),
                range_end: "\0".into(),
                start_revision,
                ..WatchCreateRequest::default()
            })),
        })?;
        let (sender, responses) = mpsc::unbounded_channel();
        let task = tokio::spawn(async move {
            let room = Arc::new(Semaphore::new(WAITING_BYTES_MAX));
            loop {
                let response: WatchResponse =
                    stream.next().await?.context("the member ended the watch")?;
                let received = Timestamp::now();
                let bytes = size_of::<WatchResponse>() + response.encoded_len();
                let permit = room.clone().acquire_many_owned(bytes.min(WAITING_BYTES_MAX) as u32);
                sender.send((response, received, permit.await?))?;
            }
        });
        Ok(Self { responses, task })
    }

    /// The next response and its time; `None` at the deadline.
    pub fn next(&mut self, deadline: Instant) -> Result<Option<(WatchResponse, Timestamp)>> {
        match wait(tokio::time::timeout_at(deadline, self.responses.recv())) {
            Ok(Some((response, received, _))) => Ok(Some((response, received))),
            Ok(None) => match wait(&mut self.task)?? {},
            Err(_) => Ok(None),
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.task.abort();
    }
}
