//! The work of a member that runs in steps next to the applier: compactions, defragmentations, the
//! index cache and the check of the pages. Each step is an event, so entries, commits, snapshots and
//! faults come between any two.

use std::sync::atomic::AtomicU64;

use api::mvccpb::KeyValue;
use backend::Bucket;
use mvcc::{CacheError, CompactStep, Revision};
use platform::Rng;
use prost::Message as _;
use server::State;

use super::{Action, Context, Local, Running, Waiter};
use crate::calls::Response;
use crate::faults::Database;
use crate::properties::Checked;
use crate::{Breakage, MILLISECOND_US, SECOND_US};

/// Longest time between two rounds of the periodic work.
const UPKEEP_US: u64 = 3 * SECOND_US;

/// Longest time between two steps of a defragmentation: more than that between two commits.
const DEFRAGMENT_PAUSE_US: u64 = 150 * MILLISECOND_US;

/// A running defragmentation.
#[derive(Default)]
pub(super) struct Defragmentation {
    /// Empty for an automatic one.
    waiters: Vec<Waiter>,
    /// The number of commits at its first step.
    commits: Option<u64>,
}

impl Running {
    /// What a member does after SIGTERM, before its process ends.
    pub(crate) fn stop(&mut self, context: &mut Context<'_>) -> Checked {
        self.update_index_cache(context)?;
        self.commit_database(context).map(drop)
    }

    /// Checks the index, the records and the hashes.
    pub(crate) fn check_store(&self, context: &mut Context<'_>) -> Checked {
        let applier = &self.applier;
        let compared =
            context.properties.check_store(self.id, applier.mvcc(), applier.backend())?;
        if compared > 0 {
            context.counters.reach("hashes compared");
        }
        Ok(())
    }

    pub(super) fn schedule_upkeep(&self, context: &mut Context<'_>) {
        context.actions.push(Action::After(context.rng.below(UPKEEP_US), Local::Upkeep));
    }

    /// The periodic tasks. The seed replaces their policies, which begin at sizes of megabytes.
    pub(super) fn upkeep(&mut self, context: &mut Context<'_>) -> Checked {
        self.schedule_upkeep(context);
        for stream in self.streams.values() {
            stream.hub.progress_tick();
        }
        if context.database != Database::Works {
            return Ok(());
        }
        if let Some(check) = self.committer.page_check() {
            let free = check.run(&AtomicU64::new(0)).map_err(|error| self.violation(&error))?;
            self.committer.add_free(free);
            context.counters.reach("pages checked after the start");
        }
        if self.config.storage.auto_defrag && context.rng.one_in(16) {
            self.defragmentation(context);
        }
        self.update_index_cache(context)
    }

    fn update_index_cache(&self, context: &mut Context<'_>) -> Checked {
        match self.index_cache.update(&State::of(&self.applier)) {
            Ok(()) => {}
            Err(CacheError::Changing) => context.counters.reach("cache put off by a compaction"),
            Err(error) => return Err(self.violation(&error)),
        }
        Ok(())
    }

    // ---- compactions ----

    pub(super) fn schedule_compaction(&mut self, context: &mut Context<'_>) {
        if !self.compaction_due && self.applier.mvcc().is_compacting() {
            self.compaction_due = true;
            context.after_step_pause(Local::Compact);
        }
    }

    /// One step of the thread that hashes, or of the applier. Either may find nothing to do.
    pub(super) fn compact(&mut self, context: &mut Context<'_>) -> Checked {
        self.compaction_due = false;
        let records = context.settings.step_records;
        let step = if context.database == Database::Hangs || context.rng.one_in(2) {
            self.applier.mvcc().compaction_hash_step(records).map(|_| CompactStep::Hashing)
        } else {
            let (mvcc, writer) = self.applier.mvcc_writer();
            let step = mvcc.compact_step(writer, records);
            writer.end_local();
            step
        };
        let step = step.map_err(|error| self.violation(&error))?;
        if let CompactStep::Finished { hash, stale, .. } = step {
            let id = self.id;
            context.trace.line(context.now_us, format_args!("n{id} has compacted: {hash:?}"));
            if stale > 0 {
                return Err(self.violation(&format!("a compaction found {stale} stale records")));
            }
            self.damage_record(context.breakage, hash.revision);
            if self.applier.mvcc().is_compacting() {
                context.counters.reach("compactions queued");
            } else {
                self.check_store(context)?;
            }
        }
        self.schedule_compaction(context);
        Ok(())
    }

    /// The deliberate bugs of the store. They hit the record of a compaction's revision, which it
    /// keeps.
    fn damage_record(&mut self, breakage: Breakage, revision: i64) {
        let key = Revision::new(revision, 0).to_bytes();
        let writer = self.applier.writer();
        match breakage {
            Breakage::LostRecord => writer.delete(Bucket::Key, &key),
            Breakage::ChangedRecord if self.id.0 == 1 => {
                let Ok(Some(record)) = writer.get(Bucket::Key, &key) else {
                    return;
                };
                let kv = KeyValue::decode(record).expect("the record is intact");
                let changed = KeyValue { value: "changed".into(), ..kv };
                writer.put(Bucket::Key, &key, changed.encode_to_vec().into());
            }
            _ => return,
        }
        writer.end_local();
    }

    // ---- defragmentations ----

    pub(super) fn request_defragmentation(&mut self, waiter: Waiter, context: &mut Context<'_>) {
        // A running copy may contain pages that were free at the request.
        self.committer.cancel_defragment();
        self.defragmentation(context).waiters.push(waiter);
    }

    /// The running defragmentation, or a new one.
    fn defragmentation(&mut self, context: &mut Context<'_>) -> &mut Defragmentation {
        self.defragmentation.get_or_insert_with(|| {
            context.actions.push(Action::After(0, Local::Defragment));
            Defragmentation::default()
        })
    }

    pub(super) fn defragment(&mut self, context: &mut Context<'_>) -> Checked {
        let mut running = self.defragmentation.take().expect("only this step ends it");
        let commits = self.applier.backend().commits();
        let has_followed = *running.commits.get_or_insert(commits) != commits;
        let is_automatic = running.waiters.is_empty();
        let stepped = if context.database != Database::Works {
            Ok(None)
        } else if is_automatic {
            self.committer.reclaim_step(self.config.storage.reclaimed_bytes_max())
        } else {
            self.committer.defragment_step()
        };
        match stepped {
            Ok(None) => {
                self.defragmentation = Some(running);
                let delay = context.rng.below(DEFRAGMENT_PAUSE_US);
                context.actions.push(Action::After(delay, Local::Defragment));
            }
            Ok(Some((sizes, _))) => {
                let id = self.id;
                context.trace.line(context.now_us, format_args!("n{id}: {sizes:?}"));
                context.counters.reach(if is_automatic { "reclaimed" } else { "defragmented" });
                if has_followed {
                    context.counters.reach("commit during a defragmentation");
                }
                self.check_store(context)?;
                for waiter in running.waiters {
                    context.actions.push(Action::Reply(waiter, Ok(Response::Done)));
                }
            }
            Err(backend::Error::CopyTooLarge { .. }) if is_automatic => {}
            Err(error) => return Err(self.violation(&error)),
        }
        Ok(())
    }
}
