//! The part of a running member in a repair: it stops for its own, and sends its database for that of
//! a peer. [`crate::repair`] has the rest.

use std::sync::Arc;
use std::time::Instant;

use futures::future::{join, join_all};
use health::Cause;
use quorum::{DISK_TEST_TIME_MAX, Fault, need};
use raftpb::MemberId;

use crate::damage::Damage;
use crate::loops::raft_client::RaftClient;
use crate::member::Member;
use crate::member::hashes::differs_alone;
use crate::peers::NO_KEYS_TO_HASH;
use crate::peers::repair::ComputedHash;
use crate::repair::files::Files;

impl Member {
    /// The known damage of the database, if the flags and the number of voters allow its repair.
    pub fn repairable_damage(&self) -> Option<Damage> {
        let state = self.state.get();
        let cluster = state.cluster.get();
        let others = cluster.voters().filter(|voter| voter.id != self.id).count();
        // One voter sends its database, and another one confirms it.
        let may_be_majority = others >= need(cluster.voters().count()).max(2);
        state.damage().filter(|damage| may_be_majority && damage.may_be_repaired(&self.config))
    }

    /// Reports known damage in the verdict, and stops the member for its repair.
    ///
    /// # Errors
    /// Why the member continues to serve.
    pub(crate) async fn leave_if_damaged(&self) -> Result<(), String> {
        // Before the peers are asked, which read it: of two damaged members, at least one sees the
        // other and stays.
        let known = self.state.get().damage();
        for cause in [Cause::Damaged, Cause::Diverged] {
            let damage = known.as_ref().filter(|damage| damage.cause() == cause);
            self.health.set_sign(cause, damage.map(|damage| damage.text().to_owned()));
        }
        if let Some(Damage::Diverged(_)) = known {
            return Err("hashes do not show which member has the right data".to_owned());
        }
        let Some(damage) = self.repairable_damage() else {
            return Err("its flags or the number of voters allow no repair".to_owned());
        };
        if !self.lifecycle.is_stopping() {
            self.check_repair_can_succeed().await?;
            if !self.are_others_a_healthy_majority().await {
                return Err("the other members are not a healthy majority".to_owned());
            }
        }
        self.lifecycle.fatal(damage.text().to_owned());
        Ok(())
    }

    /// A member that has left does not start again without the repair, and its vote would be lost.
    async fn check_repair_can_succeed(&self) -> Result<(), String> {
        let state = self.state.get();
        if state.auth.is_enabled() && !self.peers.has_repair_source().await {
            return Err("its peers run etcd, which sends its database only to root".to_owned());
        }
        let disk = self.disk.clone();
        let storage = self.config.storage.clone();
        let bytes = state.backend.size_bytes();
        let check = move || Files::new(disk.as_ref(), &storage).check_repairable(bytes);
        tokio::task::spawn_blocking(check).await.map_err(|error| error.to_string())?
    }

    /// Compares the hash at a revision with those of the peers, and records it as damage if this
    /// member alone differs.
    ///
    /// # Errors
    /// Why nothing was recorded.
    pub(crate) async fn report_if_diverged(&self, revision: i64) -> Result<(), String> {
        let state = self.state.get();
        if state.damage().is_some() {
            return Ok(());
        }
        let (ours, peers) = self.all_hashes(revision).await.map_err(|error| error.to_string())?;
        if !differs_alone(ours, &peers, state.cluster.get().members().count()) {
            return Err("its hash does not differ alone from a majority".to_owned());
        }
        state.set_damage(Damage::Diverged(format!(
            "found data inconsistency with peers: at revision {} the hash of this member is {}, and a majority agrees on another one",
            ours.revision, ours.hash
        )));
        Ok(())
    }

    async fn are_others_a_healthy_majority(&self) -> bool {
        let cluster = self.state.get().cluster.get();
        let is_healthy = |id| async move {
            let errors = self.peers.test_disks(id, DISK_TEST_TIME_MAX);
            let has_stored = self.peers.has_stored_committed(id, DISK_TEST_TIME_MAX);
            let (errors, has_stored) = join(errors, has_stored).await;
            Fault::of(&errors, !has_stored).is_none()
        };
        let others: Vec<MemberId> =
            cluster.voters().map(|voter| voter.id).filter(|id| *id != self.id).collect();
        let answers = join_all(others.into_iter().map(is_healthy)).await;
        answers.into_iter().filter(|is_healthy| *is_healthy).count()
            >= need(cluster.voters().count())
    }

    /// Computes the hash with which a peer compares the database that it has fetched.
    ///
    /// # Errors
    /// Why there is no hash that can be compared.
    pub(crate) async fn hash_for_repair(&self, revision: i64) -> Result<ComputedHash, String> {
        let state = self.state.get();
        let computed = tokio::task::spawn_blocking(move || state.mvcc.compute_hash(revision)).await;
        let computed = computed.map_err(|error| error.to_string())?;
        let (hash, _) = computed.map_err(|error| error.to_string())?;
        if !hash.is_comparable() {
            return Err(NO_KEYS_TO_HASH.to_owned());
        }
        Ok(ComputedHash { hash: hash.hash, compact_revision: hash.compact_revision })
    }

    /// Starts to send the database to a member, with everything that is committed now.
    ///
    /// # Errors
    /// Why no database is sent.
    pub(crate) async fn send_for_repair(
        self: &Arc<Self>,
        raft_client: &RaftClient,
        to: MemberId,
        token: u64,
    ) -> Result<(), String> {
        raft_client.linearizable_read().await.map_err(|error| error.to_string())?;
        let state = self.state.get();
        if to == self.id || state.cluster.get().member(to).is_none() {
            return Err(format!("{to} is not another member of this cluster"));
        }
        if let Some(damage) = state.damage() {
            return Err(format!("the database of this member is damaged too: {}", damage.text()));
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
