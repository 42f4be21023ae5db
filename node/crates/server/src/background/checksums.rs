//! Lets the committer add checksums to a database that etcd or an earlier release has written.
//!
//! A checksum would make damage that is already there look intact, and this member could then pass it
//! on in a repair. So one peer must first confirm the hash of the keys, if there is a peer.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use membership::Member as MemberInfo;
use rafthttp::ClusterId;

use crate::background::pace;
use crate::member::Member;
use crate::peers::hashes::PeerPorts;
use crate::state::State;

/// How often the share with checksums is read. A snapshot can bring another database.
const INTERVAL: Duration = Duration::from_secs(5);

/// After a comparison that has failed, the pause doubles up to this: each reads two databases.
const PAUSE_MAX: Duration = Duration::from_secs(3600);

/// The pause is also this many times as long as the comparison.
const PAUSE_FACTOR: u32 = 20;

pub(super) async fn run(member: Arc<Member>) {
    let _ = member.lifecycle.published().wait_for(|done| *done).await;
    let mut requested_for = Weak::new();
    let mut is_running = false;
    let mut pause = INTERVAL;
    loop {
        pace::wait(&member, pause).await;
        let state = member.state.get();
        let Some(uncovered_bytes) = state.backend.uncovered_bytes() else { continue };
        if uncovered_bytes == 0 {
            if std::mem::take(&mut is_running) {
                tracing::info!("all pages of the database have checksums");
            }
            continue;
        }
        if requested_for.as_ptr() == Arc::as_ptr(&state) || state.finding().is_some() {
            continue;
        }
        let began = Instant::now();
        match confirm(&member, &state).await {
            Ok(()) => {
                tracing::info!(uncovered_bytes, "adding checksums to the database");
                member.committer.cover(member.quota.bytes().unwrap_or(u64::MAX));
                requested_for = Arc::downgrade(&state);
                is_running = true;
                pause = INTERVAL;
            }
            Err(reason) => {
                // If the hashes differ, this records the finding.
                let _ = member.compare_with_peers(0).await;
                pause = (2 * pause).max(began.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX);
                tracing::warn!(reason, uncovered_bytes, next_attempt_in = ?pause, "a part of the database gets no checksums yet");
            }
        }
    }
}

async fn confirm(member: &Member, state: &State) -> Result<(), String> {
    let cluster = state.cluster.get();
    let mut peers: Vec<MemberInfo> =
        cluster.voters().filter(|voter| voter.id != member.id).cloned().collect();
    if peers.is_empty() {
        return Ok(());
    }
    // An etcd leader that reads a large database can be too late for the renewals of leases.
    peers.sort_by_key(|peer| peer.id.0 == member.progress.leader());
    let began = Instant::now();
    let ours = member.compute_hash(0).await?;
    if !ours.is_comparable() {
        return Ok(());
    }
    let ports = PeerPorts::new(&member.config, ClusterId(member.cluster_id));
    ports.confirm(&peers, ours, began.elapsed()).await
}
