//! The part of a running member in the repair of a peer: it sends its database. [`crate::repair`] has
//! the rest.

use std::sync::Arc;
use std::time::Instant;

use health::PEER_CHECK_TIME_MAX;
use raftpb::MemberId;

use crate::loops::raft_client::RaftClient;
use crate::member::Member;

impl Member {
    /// Starts to send the database to a member. It needs no quorum, because the damaged member may be
    /// part of the only one.
    ///
    /// # Errors
    /// Why no database is sent.
    pub(crate) async fn send_for_repair(
        self: &Arc<Self>,
        raft_client: &RaftClient,
        to: MemberId,
        token: u64,
    ) -> Result<(), String> {
        if self.progress.leader() != 0 {
            // After the read, the database has everything that the receiver knows to be committed.
            let _ =
                tokio::time::timeout(PEER_CHECK_TIME_MAX, raft_client.linearizable_read()).await;
        }
        let state = self.state.get();
        if to == self.id || state.cluster.get().member(to).is_none() {
            return Err(format!("{to} is not another member of this cluster"));
        }
        if let Some(finding) = state.finding() {
            return Err(format!("its own database is in doubt: {}", finding.text()));
        }
        let database = self.snapshot().await.map_err(|error| error.to_string())?;
        // Each transfer keeps the pages of its database from being reused.
        if !self.repair_transfers.lock().insert(to) {
            return Err(format!("a database is already being sent to {to}"));
        }
        let member = self.clone();
        tokio::spawn(async move {
            let began = Instant::now();
            let bytes = database.len();
            tracing::info!(%to, bytes, "sending the database for the repair of a peer");
            match member.peers.send_for_repair(to, token, database).await {
                Ok(()) => {
                    tracing::info!(%to, bytes, took = ?began.elapsed(), "sent the database for the repair of a peer")
                }
                Err(error) => {
                    tracing::warn!(%to, %error, "failed to send the database for the repair of a peer")
                }
            }
            member.repair_transfers.lock().remove(&to);
        });
        Ok(())
    }
}
