//! A defragmentation in steps between the commits, and the requests that wait for it.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use backend::{Committer, Defragmented};
use marks::mark;
use tokio::sync::oneshot;

use super::Control;

/// After a step of an automatic defragmentation, the disk and the processor are left to the
/// requests for this many times as long.
const PAUSE_FACTOR: u32 = 4;

/// A step also copies what was written during the pause, so longer pauses could grow without end.
const PAUSE_MAX: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// By a client. It runs at full speed.
    Requested,
    /// It pauses after each step. It ends early if its receiver is dropped, and for any other one.
    Automatic,
}

pub(super) struct Request {
    pub cause: Cause,
    pub done: oneshot::Sender<Result<Defragmented, String>>,
}

pub(super) struct Defragmentation<'a> {
    control: &'a Control,
    /// The requests that the running defragmentation serves; empty if there is none.
    requests: Vec<Request>,
    began: Instant,
    next_step: Instant,
}

impl<'a> Defragmentation<'a> {
    pub(super) fn new(control: &'a Control) -> Self {
        Defragmentation {
            control,
            requests: Vec::new(),
            began: Instant::now(),
            next_step: Instant::now(),
        }
    }

    /// The time until the next step, if one is running.
    pub(super) fn pause(&self) -> Option<Duration> {
        let left = || self.next_step.saturating_duration_since(Instant::now());
        (!self.requests.is_empty()).then(left)
    }

    /// Begins or continues a defragmentation, if it is time.
    pub(super) fn step(&mut self, committer: &mut Committer) {
        // A client expects the space that was free at its request, which a running copy may contain.
        let is_unwanted =
            |request: &Request| request.done.is_closed() || self.control.defragment.any();
        if self.is(Cause::Automatic) && self.requests.iter().all(is_unwanted) {
            mark!("automatic defragmentation is cancelled");
            committer.cancel_defragment();
            self.replace(Vec::new());
        }
        if self.requests.is_empty() && self.control.defragment.any() {
            self.replace(self.control.defragment.take());
            self.began = Instant::now();
            self.next_step = Instant::now();
        }
        if self.pause() != Some(Duration::ZERO) {
            return;
        }
        let began = Instant::now();
        let stepped = if self.is(Cause::Automatic) {
            committer.reclaim_step(self.control.reclaimed_bytes_max)
        } else {
            committer.defragment_step()
        };
        match stepped {
            Ok(None) if self.is(Cause::Automatic) => {
                self.next_step = Instant::now() + (began.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX);
            }
            Ok(None) => platform::give_way(),
            Ok(Some((sizes, replaced))) => {
                super::free_later(replaced);
                self.finish(&Ok(sizes));
            }
            Err(error) => self.finish(&Err(error.to_string())),
        }
    }

    /// Ends a running defragmentation with this error.
    pub(super) fn fail(&mut self, committer: &mut Committer, error: &backend::Error) {
        if !self.requests.is_empty() {
            mark!("failed commit ends a defragmentation");
            committer.cancel_defragment();
            self.finish(&Err(error.to_string()));
        }
    }

    fn finish(&mut self, result: &Result<Defragmented, String>) {
        self.control.defragment_seconds.observe(self.began.elapsed());
        for request in self.replace(Vec::new()) {
            let _ = request.done.send(result.clone());
        }
    }

    fn is(&self, cause: Cause) -> bool {
        let is_requested = self.requests.iter().any(|request| request.cause == Cause::Requested);
        !self.requests.is_empty() && is_requested == (cause == Cause::Requested)
    }

    fn replace(&mut self, requests: Vec<Request>) -> Vec<Request> {
        let previous = std::mem::replace(&mut self.requests, requests);
        self.control.defragmenting.send_replace(self.is(Cause::Requested));
        self.control.reclaiming.store(self.is(Cause::Automatic), Ordering::Relaxed);
        previous
    }
}

impl Drop for Defragmentation<'_> {
    /// The committer of a received database serves the clients that still wait.
    fn drop(&mut self) {
        let requests = self.replace(Vec::new()).into_iter();
        self.control
            .defragment
            .extend(requests.filter(|request| request.cause == Cause::Requested));
    }
}
