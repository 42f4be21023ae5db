//! Crash test: random calls, disk errors and power failures. After each restart the log must hold
//! all synced records in order, may hold a prefix of the unsynced ones, must hold nothing else, and
//! must accept further records.

use super::*;

/// The expected contents of a log after a given number of records.
#[derive(Debug, Clone, Default, PartialEq)]
struct State {
    entries: Vec<Entry>,
    hard_state: HardState,
}

/// All states that a crash may leave: the first is the last synced one, and each further one has
/// one more record.
struct Model {
    states: Vec<State>,
    snapshots: Vec<SnapshotRecord>,
    /// Number of `snapshots` that are synced.
    snapshots_synced: usize,
}

impl Model {
    fn now(&self) -> &State {
        self.states.last().expect("there is always a state")
    }

    fn save(&mut self, hard_state: Option<&HardState>, entries: &[Entry]) {
        for entry in entries {
            let mut state = self.now().clone();
            state.entries.truncate(entry.index as usize - 1);
            state.entries.push(entry.clone());
            self.states.push(state);
        }
        if let Some(hard_state) = hard_state {
            self.states.push(State { hard_state: *hard_state, ..self.now().clone() });
        }
    }

    fn synced(&mut self) {
        self.states.drain(..self.states.len() - 1);
        self.snapshots_synced = self.snapshots.len();
    }

    /// Finds the recovered state among the possible ones, and continues from it.
    fn check(&mut self, recovered: &Recovered, after: u64) -> Result<(), String> {
        let matching = self.states.iter().rposition(|state| {
            state.hard_state == recovered.hard_state
                && state.entries.get(after as usize..).unwrap_or_default() == recovered.entries
        });
        let Some(position) = matching else {
            let last = self.states.first().map(|state| (state.entries.len(), &state.hard_state));
            return Err(format!(
                "recovered {} entries after {after} and {:?}, expected {last:?}, which was synced, and up to {} more records",
                recovered.entries.len(),
                recovered.hard_state,
                self.states.len() - 1
            ));
        };
        self.states = vec![self.states[position].clone()];
        Ok(())
    }
}

/// Runs a member with disk errors, process ends and power failures, all decided by `seed`.
fn run_scenario(seed: u64, memory: &MemDisk) -> Result<(), String> {
    let mut rng = SeededRng::new(seed);
    let disk: Arc<dyn Disk> = Arc::new(memory.clone());
    let fault = |error: &Error| matches!(error, Error::Io { .. } | Error::Stopped { .. });
    let mut model = Model {
        states: vec![State::default()],
        snapshots: vec![SnapshotRecord::default()],
        snapshots_synced: 1,
    };
    let mut created = false;
    for _start in 0..6 {
        // Some runs end with a disk error in the middle of a call, others between calls.
        if rng.below(3) != 0 {
            let operation = [
                FaultOperation::Write,
                FaultOperation::Sync,
                FaultOperation::SyncDir,
                FaultOperation::Name,
            ][rng.below(4) as usize];
            memory.inject(Fault {
                operation,
                after: rng.below(12),
                forever: true,
                os_error: Errno::IO.raw_os_error(),
            });
        }
        let opened = if exists(&*disk, dir()).map_err(|error| error.to_string())? {
            (|| {
                let after = valid_snapshots(&*disk, dir())?.pop().unwrap_or_default();
                let (wal, recovered) = Wal::open(disk.clone(), dir(), after.clone())?;
                Ok((wal, recovered, after))
            })()
        } else if created {
            return Err("the log that was created does not exist".into());
        } else {
            Wal::create(disk.clone(), dir(), METADATA).map(|wal| {
                (
                    wal,
                    Recovered { metadata: METADATA, ..Default::default() },
                    SnapshotRecord::default(),
                )
            })
        };
        match opened {
            Ok((mut wal, recovered, after)) => {
                created = true;
                model.check(&recovered, after.index)?;
                if !model.snapshots.contains(&after) {
                    return Err(format!("recovered a snapshot that was not saved: {after:?}"));
                }
                let commit = model.states[0].hard_state.commit;
                let synced =
                    model.snapshots[..model.snapshots_synced].iter().rfind(|s| s.index <= commit);
                if synced.is_some_and(|synced| synced.index > after.index) {
                    return Err(format!(
                        "the newest snapshot is {after:?}, expected {synced:?}, which was synced"
                    ));
                }
                model.snapshots.retain(|snapshot| snapshot.index <= after.index);
                model.snapshots_synced = model.snapshots.len();
                // Opening the log made the recovered records durable.
                model.synced();
                match make_calls(&mut wal, &mut model, &mut rng) {
                    Ok(()) => {}
                    Err(error) if fault(&error) => {}
                    Err(error) => return Err(error.to_string()),
                }
            }
            Err(error) if fault(&error) => {}
            Err(error) => return Err(error.to_string()),
        }
        memory.clear_faults();
        if rng.below(4) == 0 {
            // Only the process ends: the next one reads written data from the page cache.
            memory.kill();
        } else {
            memory.crash(&mut rng);
        }
    }
    Ok(())
}

fn make_calls(wal: &mut Wal, model: &mut Model, rng: &mut SeededRng) -> Result<(), Error> {
    wal.set_segment_bytes(1000 + rng.below(9000));
    for _step in 0..rng.below(25) {
        match rng.below(12) {
            0..=5 => {
                let now = model.now();
                let term = now.hard_state.term + u64::from(rng.one_in(5));
                let term = term.max(1);
                let last = now.entries.len() as u64;
                let committed = now.hard_state.commit;
                let first = if rng.one_in(6) {
                    committed + 1 + rng.below(last - committed + 1)
                } else {
                    last + 1
                };
                let count = rng.below(4);
                let entries: Vec<Entry> = (0..count)
                    .map(|n| {
                        let mut data = vec![0; rng.below(1500) as usize];
                        // Zeros in the data must not look like a torn write, nor hide one.
                        if rng.below(4) != 0 {
                            rng.fill(&mut data);
                        }
                        entry(first + n, term, &data)
                    })
                    .collect();
                let last = if count == 0 { last } else { first + count - 1 };
                let commit = committed + rng.below(last - committed + 1);
                let hard_state = state(term, 1, commit);
                let hard_state = if rng.one_in(3) { None } else { Some(hard_state) };
                // The call may fail half way, so any part of its records may survive.
                model.save(hard_state.as_ref(), &entries);
                wal.save(hard_state.as_ref(), &entries)?;
            }
            6..=8 => {
                wal.sync()?;
                model.synced();
            }
            9 => {
                let commit = model.now().hard_state.commit;
                if commit > model.snapshots.last().map_or(0, |snapshot| snapshot.index) {
                    let snapshot = SnapshotRecord {
                        index: commit,
                        term: model.now().entries[commit as usize - 1].term,
                        conf_state: Some(ConfState { voters: vec![1], ..Default::default() }),
                    };
                    model.snapshots.push(snapshot.clone());
                    wal.save_snapshot(&snapshot)?;
                    model.synced();
                    wal.release_to(snapshot.index)?;
                }
            }
            10 => while wal.purge(2)?.is_some() {},
            _ => wal.preallocation().run()?,
        }
    }
    Ok(())
}

#[test]
fn synced_records_survive_a_power_failure() {
    for seed in testplatform::seeds(0..3000) {
        if let Err(error) = run_scenario(seed, &MemDisk::new()) {
            panic!("seed {seed}: {error}");
        }
    }
}

/// Checks the test above: on a disk that ignores syncs the same scenarios must fail, or that test
/// proves nothing.
#[test]
fn scenarios_fail_on_a_disk_that_ignores_syncs() {
    let failed = |seed| {
        let memory = MemDisk::new();
        memory.set_ignore_syncs(true);
        run_scenario(seed, &memory).is_err()
    };
    let failures = (0..60).filter(|&seed| failed(seed)).count();
    assert!(failures > 10, "only {failures} of 60 scenarios failed although nothing was synced");
}
