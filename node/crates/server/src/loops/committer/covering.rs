//! Adds checksums to the pages of another program, in steps between the commits.

use std::time::{Duration, Instant};

use backend::{Committer, CoverStep};

use super::Control;

/// After a step, the disk and the processor are left to the requests for this many times as long.
const PAUSE_FACTOR: u32 = 4;

/// The longest pause, which also follows a step that could not be made.
const PAUSE_MAX: Duration = Duration::from_secs(1);

pub(super) struct Covering<'a> {
    control: &'a Control,
    next_step: Instant,
}

impl<'a> Covering<'a> {
    pub(super) fn new(control: &'a Control) -> Self {
        Covering { control, next_step: Instant::now() }
    }

    /// The time until the next step, if there is one.
    pub(super) fn pause(&self) -> Option<Duration> {
        let left = |_| self.next_step.saturating_duration_since(Instant::now());
        self.control.cover_within_bytes.lock().map(left)
    }

    /// Makes a step, if it is time. An error stops the member.
    pub(super) fn step(&mut self, committer: &mut Committer) -> Result<(), backend::Error> {
        let requested = *self.control.cover_within_bytes.lock();
        let Some(size_bytes_max) = requested.filter(|_| Instant::now() >= self.next_step) else {
            return Ok(());
        };
        let began = Instant::now();
        let pause = match committer.cover_step(size_bytes_max) {
            Ok(CoverStep::More) => (began.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX),
            Ok(CoverStep::Waits) => PAUSE_MAX,
            Err(error) if error.can_be_retried() => PAUSE_MAX,
            Err(error) if !error.is_damage() => return Err(error),
            // The database has recorded the damage, and the batches may not need that page.
            Ok(CoverStep::Finished) | Err(_) => {
                *self.control.cover_within_bytes.lock() = None;
                Duration::ZERO
            }
        };
        self.next_step = Instant::now() + pause;
        Ok(())
    }
}
