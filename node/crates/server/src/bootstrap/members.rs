//! The members with which a database is used: at a restart, and when a leader has sent it.

use backend::{View, Writer};
use membership::{History, Membership, Reconciled};
use raftpb::Snapshot;

/// Corrects the members of a received database by its snapshot message.
///
/// # Errors
/// The reason why the database cannot be used: raft takes its configuration from the message, so
/// the members must be the same.
pub(super) fn of_received(
    view: &View,
    stored: &Membership,
    snapshot: &Snapshot,
) -> Result<Reconciled, String> {
    let history = History { snapshot, entries: &[], applied: snapshot.index() };
    let reconciled = stored.reconcile(view, &history).map_err(|error| error.to_string())?;
    let metadata = snapshot.metadata.clone().unwrap_or_default();
    let mut sent = metadata.conf_state.unwrap_or_default();
    sent.voters.sort_unstable();
    sent.learners.sort_unstable();
    let listed = reconciled.membership.conf_state();
    if sent.voters != listed.voters || sent.learners != listed.learners {
        return Err(format!(
            "it lists the voters {:x?} and the learners {:x?}, but the leader's raft has the voters {:x?} and the learners {:x?}; restart the leader with this version of Quorate or with etcd 3.7, and remove members that do not exist",
            listed.voters, listed.learners, sent.voters, sent.learners
        ));
    }
    Ok(reconciled)
}

/// Logs the corrections and writes them, so that snapshots and backups have them too. Returns
/// whether the database has changed.
pub(super) fn store(
    reconciled: &Reconciled,
    writer: &mut Writer,
) -> Result<bool, membership::Error> {
    for correction in &reconciled.corrections {
        tracing::warn!(correction, "corrected the members of the database");
    }
    let changed = reconciled.membership.save_differences(writer)?;
    if changed {
        writer.end_local();
        writer.backend().request_commit();
    }
    Ok(changed)
}
