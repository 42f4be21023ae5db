//! Clients that write in the background, and the record of their acknowledged writes.
//!
//! ```text
//! Writers::start ─▶ a task for each Client ─▶ Client::write, pause, Client::write, …
//!                                                  │ acknowledged
//! count, wait_for, take_gaps, finish ◀── record ◀──┘
//! ```
//!
//! A test implements one write: its connection, its request, and what is recorded of it. After its
//! faults, the test compares the record with what the cluster has stored.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::eventually;

/// A client that performs one write at a time.
pub trait Client: Send + 'static {
    /// What is recorded of an acknowledged write.
    type Write: Send + 'static;

    /// Performs one write, and returns it if it was acknowledged. `number` counts the earlier calls.
    ///
    /// A write that was not acknowledged may still be applied, even after later ones.
    fn write(&mut self, number: u64) -> impl Future<Output = Option<Self::Write>> + Send;
}

/// The time between two writes of one client.
#[derive(Debug, Clone, Copy, Default)]
pub struct Pauses {
    pub after_success: Duration,
    pub after_failure: Duration,
}

/// The longest times without an acknowledged write.
#[derive(Debug, Clone, Copy, Default)]
pub struct Gaps {
    /// Of the cluster: between two acknowledgements, to whichever writers.
    pub all_writers: Duration,
    /// Of one writer, which also waits for a write that was dropped. Includes the time before its
    /// first acknowledgement, and in [`Finished`] the time after its last one.
    pub one_writer: Duration,
}

/// Running clients. They end when this is dropped.
pub struct Writers<C: Client> {
    runtime: Handle,
    shared: Arc<Shared<C::Write>>,
    tasks: JoinSet<C>,
}

/// The result of [`Writers::finish`].
pub struct Finished<C: Client> {
    /// In the order of the acknowledgements.
    pub acknowledged: Vec<C::Write>,
    /// Since the last call of [`Writers::take_gaps`].
    pub gaps: Gaps,
    /// In any order.
    pub clients: Vec<C>,
}

struct Shared<W> {
    stop: AtomicBool,
    record: Mutex<Record<W>>,
}

struct Record<W> {
    acknowledged: Vec<W>,
    last_acknowledgement: Option<Instant>,
    gaps: Gaps,
}

impl<C: Client> Writers<C> {
    /// Starts a task for each client, on a runtime that has worker threads.
    pub fn start(runtime: &Handle, pauses: Pauses, clients: impl IntoIterator<Item = C>) -> Self {
        let record =
            Record { acknowledged: Vec::new(), last_acknowledgement: None, gaps: Gaps::default() };
        let shared = Arc::new(Shared { stop: AtomicBool::new(false), record: Mutex::new(record) });
        let mut tasks = JoinSet::new();
        for client in clients {
            tasks.spawn_on(write_until_stopped(client, pauses, Arc::clone(&shared)), runtime);
        }
        Self { runtime: runtime.clone(), shared, tasks }
    }

    /// The number of acknowledged writes so far.
    pub fn count(&self) -> u64 {
        self.shared.record().acknowledged.len() as u64
    }

    /// Waits until this many writes have been acknowledged since the start.
    pub fn wait_for(&self, goal: u64, timeout: Duration) {
        eventually("enough acknowledged writes", timeout, || {
            let count = self.count();
            if count >= goal { Ok(()) } else { Err(format!("{count} of {goal} writes")) }
        });
    }

    /// Waits for further acknowledged writes, so that an earlier outage is over and was measured.
    pub fn wait_for_more(&self, writes: u64, timeout: Duration) {
        self.wait_for(self.count() + writes, timeout);
    }

    /// The acknowledged writes so far, in the order of the acknowledgements.
    pub fn acknowledged(&self) -> Vec<C::Write>
    where
        C::Write: Clone,
    {
        self.shared.record().acknowledged.clone()
    }

    /// Returns the longest gaps that have ended since the last call.
    pub fn take_gaps(&self) -> Gaps {
        std::mem::take(&mut self.shared.record().gaps)
    }

    /// Lets each client end its current write, and stops it. Panics if a client has panicked.
    pub fn finish(self) -> Finished<C> {
        self.shared.stop.store(true, Ordering::Relaxed);
        let clients = self.runtime.block_on(self.tasks.join_all());
        let mut record = self.shared.record();
        let acknowledged = std::mem::take(&mut record.acknowledged);
        Finished { acknowledged, gaps: record.gaps, clients }
    }
}

async fn write_until_stopped<C: Client>(
    mut client: C,
    pauses: Pauses,
    shared: Arc<Shared<C::Write>>,
) -> C {
    let mut waiting_since = Instant::now();
    let mut number = 0;
    while !shared.stop.load(Ordering::Relaxed) {
        let pause = match client.write(number).await {
            Some(write) => {
                waiting_since = shared.acknowledge(write, waiting_since);
                pauses.after_success
            }
            None => pauses.after_failure,
        };
        number += 1;
        // Even a sleep of no time lasts until the timer's next millisecond.
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
    }
    // An outage that has not ended is a gap too.
    let gaps = &mut shared.record().gaps;
    gaps.one_writer = gaps.one_writer.max(waiting_since.elapsed());
    client
}

impl<W> Shared<W> {
    fn record(&self) -> MutexGuard<'_, Record<W>> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a write, and returns the time of its acknowledgement.
    fn acknowledge(&self, write: W, waiting_since: Instant) -> Instant {
        let mut record = self.record();
        let now = Instant::now();
        let previous = record.last_acknowledgement.replace(now).unwrap_or(now);
        record.gaps.all_writers = record.gaps.all_writers.max(now - previous);
        record.gaps.one_writer = record.gaps.one_writer.max(now - waiting_since);
        record.acknowledged.push(write);
        now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSES: Pauses =
        Pauses { after_success: Duration::ZERO, after_failure: Duration::from_millis(10) };

    /// Only the writes with these numbers are acknowledged.
    struct Scripted(&'static [u64]);

    impl Client for Scripted {
        type Write = u64;

        async fn write(&mut self, number: u64) -> Option<u64> {
            self.0.contains(&number).then_some(number)
        }
    }

    #[test]
    fn only_acknowledged_writes_are_recorded_and_each_outage_is_a_gap() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let writers = Writers::start(runtime.handle(), PAUSES, [Scripted(&[0, 4])]);
        writers.wait_for(2, Duration::from_secs(60));
        let gaps = writers.take_gaps();
        assert!(gaps.all_writers >= 3 * PAUSES.after_failure, "{gaps:?}");
        assert!(gaps.one_writer >= gaps.all_writers, "{gaps:?}");

        let finished = writers.finish();
        assert_eq!(finished.acknowledged, [0, 4]);
        assert_eq!(finished.gaps.all_writers, Duration::ZERO);
        assert!(finished.gaps.one_writer > Duration::ZERO, "the last outage has not ended");
    }
}
