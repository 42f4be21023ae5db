//! The part of a running member in the repair of a peer: it sends its database. [`crate::repair`] has
//! the rest.

use std::sync::Arc;
use std::time::Instant;

use health::PEER_CHECK_TIME_MAX;
use raftpb::MemberId;

use crate::loops::raft_client::RaftClient;
use crate::member::Member;

impl Member {
    /// Whether another voter serves reads and does not doubt its data.
    pub(crate) async fn has_better_peer(&self) -> bool {
        let leader = MemberId(self.progress.leader());
        self.peers.check_serving(leader, None, self.audit_rules()).await.serving > 0
    }

    /// Halts a damaged member whose database is full, if another can serve. It does not compact, so
    /// its alarm would stop the writes of members that have room.
    pub(crate) async fn halts_instead_of_alarm(&self) -> bool {
        let state = self.state.get();
        if state.damage().is_some() && !state.findings.is_halted() && self.has_better_peer().await {
            state.findings.halt();
        }
        state.findings.is_halted()
    }

    /// The error that ends a stream of watches. Clients resume such a stream without end and without a
    /// word after `Unavailable`, which only helps if a repair or another member can serve them.
    pub fn watch_error(&self, error: &mvcc::Error) -> api::Error {
        let has_no_remedy =
            self.state.get().findings.has_repair_failed() && !self.health.should_not_lead();
        if error.is_damage() && has_no_remedy {
            return api::Error::DamagedForGood.with_reason(error);
        }
        super::from_mvcc(error)
    }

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
