//! The repair of a member that keeps running, voting and storing entries.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use backend::Applied;
use membership::Member as MemberInfo;
use platform::Disk;
use rafthttp::{ClusterId, RepairInbox};
use raftpb::MemberId;
use tokio::sync::oneshot;

use crate::config::Config;
use crate::loops::applier::inbox::{ApplierInbox, Job};
use crate::loops::applier::replacement::{Offer, Replacement, Replacements};
use crate::loops::received_databases::ReceivedDatabases;
use crate::repair::fetch::{Fetcher, blocking};
use crate::repair::files::Files;
use crate::repair::log::Ids;
use crate::state::State;
use crate::state::progress::RaftProgress;

/// The applier takes over when the replacement lacks at most this many entries, and does not apply
/// others meanwhile.
const HANDOVER_ENTRIES_MAX: u64 = 1000;

/// It also takes over after this many rounds, since new entries can come as fast as the replacement
/// applies them.
const CATCH_UP_ROUNDS_MAX: usize = 10;

/// How often this member checks whether it has reached the index of the fetched database.
const POSITION_POLL: Duration = Duration::from_millis(50);

/// What a repair needs of the running member.
pub(crate) struct Repairer {
    fetcher: Fetcher,
    replacements: Arc<Replacements>,
    applier: Arc<ApplierInbox>,
    progress: Arc<RaftProgress>,
}

/// The parts of the member for a [`Repairer`].
pub(crate) struct Parts {
    pub id: MemberId,
    pub cluster: ClusterId,
    pub inbox: RepairInbox,
    pub databases: Arc<ReceivedDatabases>,
    pub replacements: Arc<Replacements>,
    pub applier: Arc<ApplierInbox>,
    pub progress: Arc<RaftProgress>,
}

impl Repairer {
    /// Does nothing yet.
    pub(crate) fn new(config: &Config, disk: &Arc<dyn Disk>, parts: Parts) -> Repairer {
        let Parts { id, cluster, inbox, databases, replacements, applier, progress } = parts;
        let fetcher = Fetcher::new(config, disk, Ids { member: id, cluster }, inbox, databases);
        Repairer { fetcher, replacements, applier, progress }
    }

    /// Replaces the database of `state` by that of a peer.
    ///
    /// # Errors
    /// Why the member still has its damaged one.
    pub(crate) async fn repair(&self, state: &Arc<State>) -> Result<(), String> {
        let began = Instant::now();
        let disk = self.fetcher.disk.clone();
        let storage = self.fetcher.config.storage.clone();
        let bytes = state.backend.size_bytes();
        let kept = Files::new(disk.as_ref(), &storage).kept_path();
        blocking(move || Files::new(disk.as_ref(), &storage).check_room(bytes)).await?;

        let _keeps_log = state.findings.begin_repair();
        let members: Vec<MemberInfo> = state.cluster.get().members().cloned().collect();
        let install = |replacement, _| self.install(state.clone(), replacement);
        let (index, source) = self.fetcher.fetch_any(&members, install).await?;
        tracing::warn!(
            %source, index, took = ?began.elapsed(), kept = %kept.display(),
            "repaired the database"
        );
        Ok(())
    }

    async fn install(
        &self,
        state: Arc<State>,
        mut replacement: Replacement,
    ) -> Result<u64, String> {
        let fetched = replacement.applier.applied();
        self.wait_for_position(fetched.index).await?;
        let replacements = self.replacements.clone();
        let progress = self.progress.clone();
        let committed = state.backend.committed();
        let catch_up = move || {
            if fetched != committed {
                check_term(&replacements.log, fetched)?;
            }
            for _ in 0..CATCH_UP_ROUNDS_MAX {
                let position = progress.status().applied;
                if position <= replacement.applier.applied().index + HANDOVER_ENTRIES_MAX {
                    break;
                }
                replacement.catch_up(&replacements.log, position)?;
            }
            Ok(replacement)
        };
        let replacement = blocking(move || with_stack_of_applier(catch_up)).await?;
        self.offer(Arc::downgrade(&state), replacement).await
    }

    /// The database must never be ahead of the log. It waits for as long as this member advances.
    async fn wait_for_position(&self, index: u64) -> Result<(), String> {
        let mut position = self.progress.status().applied;
        let mut advanced = Instant::now();
        while position < index {
            if advanced.elapsed() > self.fetcher.config.raft.request_timeout() {
                return Err(format!(
                    "its database has entry {index}, and this member receives none after {position}"
                ));
            }
            tokio::time::sleep(POSITION_POLL).await;
            let before = std::mem::replace(&mut position, self.progress.status().applied);
            if position > before {
                advanced = Instant::now();
            }
        }
        Ok(())
    }

    async fn offer(&self, damaged: Weak<State>, replacement: Replacement) -> Result<u64, String> {
        let (done, result) = oneshot::channel();
        *self.replacements.offer.lock() = Some(Offer { replacement, damaged, done });
        self.applier.change(|jobs| jobs.push_back(Job::Replace));
        result.await.map_err(|_| "this member stops".to_owned())?
    }
}

/// Checks that a database has the history of this member's log.
pub(super) fn check_term(log: &wal::Reader, fetched: Applied) -> Result<(), String> {
    let Applied { index, term } = fetched;
    let entries = log.entries(index, index + 1, 0).map_err(|error| {
        format!("its database ends at entry {index}, which this member cannot read from its log: {error}")
    })?;
    match entries.first() {
        Some(own) if own.term == term => Ok(()),
        own => Err(format!(
            "its database ends at entry {index} of term {term}, expected term {}",
            own.map_or(0, |own| own.term)
        )),
    }
}

pub(super) fn with_stack_of_applier<T: Send>(
    work: impl FnOnce() -> Result<T, String> + Send,
) -> Result<T, String> {
    std::thread::scope(|scope| {
        let thread =
            std::thread::Builder::new().name("repair".into()).stack_size(apply::STACK_BYTES);
        let thread = thread.spawn_scoped(scope, work).map_err(|error| error.to_string())?;
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}
