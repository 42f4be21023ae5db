//! Delays the syncs of one member.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

use anyhow::{Result, anyhow};
use local::slow_sync;
use testkit::Member;

/// The time that is added to each sync of a member. After it is dropped, the member's syncs fail.
#[derive(Debug)]
pub(crate) struct SyncDelay {
    delay_ms: Arc<AtomicU64>,
    /// The thread that delays the syncs runs until this is dropped.
    _running: Sender<()>,
}

impl SyncDelay {
    /// Starts the member, without a delay at first.
    pub(crate) fn spawn(mut member: Member) -> Result<(Member, SyncDelay)> {
        let delay_ms = Arc::<AtomicU64>::default();
        let (running, stopped) = channel();
        let sync_delay = SyncDelay { delay_ms: Arc::clone(&delay_ms), _running: running };
        let (sender, spawned) = channel();
        let thread = std::thread::spawn(move || {
            let delay = || Duration::from_millis(delay_ms.load(Ordering::Relaxed));
            slow_sync::run_varying(&delay, move || {
                member.spawn();
                let _ = sender.send(member);
                let _ = stopped.recv();
            })
        });
        let member =
            spawned.recv().map_err(|_| anyhow!("cannot delay syncs: {:?}", thread.join()))?;
        Ok((member, sync_delay))
    }

    pub(crate) fn set(&self, delay: Duration) {
        self.delay_ms.store(delay.as_millis() as u64, Ordering::Relaxed);
    }
}
