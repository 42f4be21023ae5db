//! The log lines about applied entries, with etcd's messages and fields.

use std::time::Duration;

use api::etcdserverpb as pb;
use apply::{Outcome, Response};
use membership::{Applied, Membership};
use prost::Message as _;
use raftpb::Entry;

use crate::request_text;

/// Logs an entry that took longer than `expected`.
pub(super) fn slow(entry: &Entry, outcome: &Outcome, took: Duration, expected: Duration) {
    tracing::warn!(
        ?took,
        expected_duration = ?expected,
        prefix = "",
        request = request(entry, outcome),
        response = response(outcome),
        error = error(outcome),
        index = outcome.index,
        "apply request took too long"
    );
}

/// Logs an entry whose result is an error for its client.
pub(super) fn failed(entry: &Entry, outcome: &Outcome, took: Duration, suppressed: u64) {
    tracing::warn!(
        ?took,
        request = request(entry, outcome),
        response = response(outcome),
        error = error(outcome),
        index = outcome.index,
        suppressed,
        "failed to apply request"
    );
}

/// Logs the effect of a conf change on the members `before` it.
pub(super) fn membership(before: &Membership, outcome: &Outcome) {
    let change = outcome.conf_change.as_ref();
    let Some(applied) = change.and_then(|change| change.applied.as_ref()) else {
        return;
    };
    let cluster_id = format!("{:x}", before.cluster_id());
    let local_member_id = before.local_id().to_string();
    let index = outcome.index;
    let is_learner = |id| before.member(id).is_some_and(|member| member.is_learner);
    match applied {
        Applied::Added(member) => tracing::info!(
            cluster_id,
            local_member_id,
            added_peer_id = %member.id,
            added_peer_peer_urls = ?member.peer_urls,
            added_peer_is_learner = member.is_learner,
            index,
            "added member"
        ),
        Applied::Promoted(id) => tracing::info!(
            cluster_id,
            local_member_id,
            promoted_member_id = %id,
            index,
            "promote member"
        ),
        Applied::Removed(id) => tracing::info!(
            cluster_id,
            local_member_id,
            removed_remote_peer_id = %id,
            removed_remote_peer_urls = ?before.member(*id).map_or(&[][..], |member| &member.peer_urls),
            removed_remote_peer_is_learner = is_learner(*id),
            index,
            "removed member"
        ),
        Applied::Updated(id, Some(urls)) => tracing::info!(
            cluster_id,
            local_member_id,
            updated_remote_peer_id = %id,
            updated_remote_peer_urls = ?urls,
            updated_remote_peer_is_learner = is_learner(*id),
            index,
            "updated member"
        ),
        Applied::Updated(_, None) => {}
    }
}

/// The entry is decoded again, so that entries without a log line cost nothing.
fn request(entry: &Entry, outcome: &Outcome) -> String {
    match pb::InternalRaftRequest::decode(entry.data.clone()) {
        Ok(request) => request_text::of_internal(&request),
        // A transaction from an etcd member that is nested too deep for prost.
        Err(_) => outcome.request_type.to_owned(),
    }
}

fn response(outcome: &Outcome) -> String {
    let bytes = match &outcome.result {
        Some(Ok(Response::Range(response))) => response.encoded_len(),
        Some(Ok(Response::Put(response))) => response.encoded_len(),
        Some(Ok(Response::DeleteRange(response))) => response.encoded_len(),
        Some(Ok(Response::Txn(response))) => response.encoded_len(),
        Some(Ok(Response::Compaction(response))) => response.encoded_len(),
        Some(Ok(Response::LeaseGrant(response))) => response.encoded_len(),
        Some(Ok(Response::LeaseRevoke(response))) => response.encoded_len(),
        Some(Ok(Response::Alarm(response))) => response.encoded_len(),
        _ => return String::new(),
    };
    format!("size:{bytes}")
}

fn error(outcome: &Outcome) -> Option<String> {
    let error = outcome.result.as_ref()?.as_ref().err()?;
    Some(error.to_string())
}
