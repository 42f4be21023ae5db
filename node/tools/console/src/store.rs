//! The reads of one request of the page: all from one member.

use std::time::Duration;

use anyhow::{Result, anyhow};
use api::etcdserverpb as pb;
use api::mvccpb::KeyValue;
use connect::{Failure, Session};
use futures::future::select_ok;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

const RANGE: &str = "/etcdserverpb.KV/Range";

/// If no member completes a linearizable read in this time, the keys are read without the quorum.
const QUORUM_TIME: Duration = Duration::from_millis(1500);

/// After this time the next member gets that read too.
const NEXT_MEMBER_AFTER: Duration = Duration::from_millis(150);

/// A member, and its revision when the request began.
#[derive(Clone)]
pub(crate) struct Store {
    pub session: Session,
    pub endpoint: String,
    pub revision: i64,
    /// The quorum has confirmed the revision. Otherwise the member may be cut off from newer ones.
    pub is_confirmed: bool,
    pub began: Instant,
    /// The ID of the cluster, and its term. Revisions can repeat after a restore, which usually changes these.
    pub epoch: (u64, u64),
}

/// A range of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Keys {
    One(Vec<u8>),
    Prefix(Vec<u8>),
}

/// The error of a read below the compacted revision.
#[derive(Debug, thiserror::Error)]
#[error("revision {0} is compacted; only a backup still has it")]
pub(crate) struct Compacted(pub i64);

/// The error of a read that the user's roles do not allow.
#[derive(Debug, thiserror::Error)]
#[error("permission denied; enter a prefix that a role of the console's user may read")]
pub(crate) struct Denied;

impl Store {
    /// Selects a member that is up to date, or else any. The user must be allowed to read `key`.
    pub(crate) async fn open(session: &Session, key: &[u8]) -> Result<Store> {
        let began = Instant::now();
        let linearizable = &pb::RangeRequest {
            key: key.max(&[0]).to_vec().into(),
            count_only: true,
            ..Default::default()
        };
        let read = |(turn, endpoint): (u32, String)| {
            Box::pin(async move {
                sleep(NEXT_MEMBER_AFTER * turn).await;
                let response = session.call(&endpoint, RANGE, linearizable).await;
                response.map(|response: pb::RangeResponse| (endpoint, response))
            })
        };
        let first = timeout(QUORUM_TIME, select_ok((0..).zip(session.endpoints()).map(read))).await;
        let confirmed = first.ok().and_then(Result::ok).map(|(first, _others)| first);
        let is_confirmed = confirmed.is_some();
        let (endpoint, response) = match confirmed {
            Some(first) => first,
            None => {
                let serializable = pb::RangeRequest { serializable: true, ..linearizable.clone() };
                session.call_any(RANGE, &serializable).await.map_err(with_remedy)?
            }
        };
        let header = response.header.unwrap_or_default();
        let revision = header.revision;
        let epoch = (header.cluster_id, header.raft_term);
        Ok(Store { session: session.clone(), endpoint, revision, is_confirmed, began, epoch })
    }

    /// What the page needs to judge how current an answer is.
    pub(crate) fn to_json(&self) -> Value {
        json!({ "endpoint": self.endpoint, "revision": self.revision, "confirmed": self.is_confirmed })
    }

    /// A serializable range. Its error may be [`Compacted`].
    pub(crate) async fn range(&self, request: pb::RangeRequest) -> Result<pb::RangeResponse> {
        let request = pb::RangeRequest { serializable: true, ..request };
        let response = self.session.call(&self.endpoint, RANGE, &request).await;
        response.map_err(|error| match error.to_string() {
            text if text.contains("has been compacted") => Compacted(request.revision).into(),
            text if text.contains("future revision") => anyhow!(
                "revision {} does not exist yet; the latest is {}",
                request.revision,
                self.revision
            ),
            _ => with_remedy(anyhow!(Failure::new(&self.endpoint, &error))),
        })
    }

    /// A key with its value as it was at a revision; zero is the latest.
    pub(crate) async fn pair(&self, key: &[u8], revision: i64) -> Result<Option<KeyValue>> {
        let request = pb::RangeRequest { key: key.to_vec().into(), revision, ..Default::default() };
        Ok(self.range(request).await?.kvs.pop())
    }

    /// [`Store::pair`] without the value.
    pub(crate) async fn metadata(&self, key: &[u8], revision: i64) -> Result<Option<KeyValue>> {
        let key = key.to_vec().into();
        let request = pb::RangeRequest { key, revision, keys_only: true, ..Default::default() };
        Ok(self.range(request).await?.kvs.pop())
    }
}

/// Replaces the error of a denial with one that has the next step.
pub(crate) fn with_remedy(error: anyhow::Error) -> anyhow::Error {
    if error.to_string().contains("permission denied") { Denied.into() } else { error }
}

impl Keys {
    /// The key or the prefix.
    pub(crate) fn name(&self) -> &[u8] {
        let (Keys::One(name) | Keys::Prefix(name)) = self;
        name
    }

    /// Whether the key is in this range.
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        match self {
            Keys::One(name) => key == name,
            Keys::Prefix(prefix) => key.starts_with(prefix),
        }
    }

    /// Whether all keys of the other range are in this one.
    pub(crate) fn covers(&self, other: &Keys) -> bool {
        self == other || matches!(self, Keys::Prefix(_)) && self.contains(other.name())
    }

    /// `key` and `range_end` of a request.
    pub(crate) fn bounds(&self) -> (Vec<u8>, Vec<u8>) {
        match self {
            Keys::One(key) => (key.clone(), Vec::new()),
            Keys::Prefix(prefix) => (prefix.as_slice().max(&[0]).to_vec(), api::prefix_end(prefix)),
        }
    }
}
