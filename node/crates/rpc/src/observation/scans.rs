//! The scans of the database that find the space by prefix, for the Usage service.
//!
//! A scan runs only when a client asks for it. Writes therefore cost nothing more, and a start reads
//! nothing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use mvcc::{Mvcc, Revision};
use parking_lot::Mutex;
use server::Member;
use tokio::sync::Notify;
use usage::{Report, Scan, Space};

use crate::status::Status;

/// After a scan, the next one waits this many times its duration, so that a console that stays open
/// uses at most a fiftieth of a core.
const PAUSE_FACTOR: u32 = 50;
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// The scans of one member, of which at most one runs.
#[derive(Default)]
pub(crate) struct Scans {
    state: Mutex<State>,
    ended: Notify,
}

#[derive(Default)]
struct State {
    last: Option<Finished>,
    /// Of the running scan.
    percent: Option<u32>,
}

struct Finished {
    space: Result<Space, Status>,
    began: Instant,
    next: Instant,
}

impl Scans {
    /// Starts a scan if one is due, and waits up to `wait` for its end. Then writes the last result and
    /// the progress of a running scan into `report`.
    pub(crate) async fn report(
        self: &Arc<Self>,
        member: &Arc<Member>,
        wait: Duration,
        report: &mut Report,
    ) -> Result<(), Status> {
        let ended = self.ended.notified();
        if self.start(member) {
            let _ = tokio::time::timeout(wait, ended).await;
        }
        let state = self.state.lock();
        report.scan_percent = state.percent;
        if let Some(last) = &state.last {
            report.space =
                Some(Space { age_seconds: last.began.elapsed().as_secs(), ..last.space.clone()? });
        }
        Ok(())
    }

    /// The result of the last scan, if it has succeeded.
    pub(crate) fn last_space(&self) -> Option<Space> {
        self.state.lock().last.as_ref().and_then(|last| last.space.clone().ok())
    }

    /// Starts a scan if one is due. Returns whether one runs.
    fn start(self: &Arc<Self>, member: &Arc<Member>) -> bool {
        let mut state = self.state.lock();
        let is_due = state.last.as_ref().is_none_or(|last| last.next <= Instant::now());
        if state.percent.is_none() && is_due {
            state.percent = Some(0);
            let scans = self.clone();
            let member = member.clone();
            tokio::task::spawn_blocking(move || {
                let mvcc = member.state.get().mvcc.clone();
                let began = Instant::now();
                let space = scans.scan(&member, &mvcc).map_err(Status::from);
                let next = Instant::now() + PAUSE_MIN.max(began.elapsed() * PAUSE_FACTOR);
                *scans.state.lock() =
                    State { last: Some(Finished { space, began, next }), percent: None };
                scans.ended.notify_waiters();
            });
        }
        state.percent.is_some()
    }

    fn scan(&self, member: &Member, mvcc: &Mvcc) -> Result<Space, api::Error> {
        let at = mvcc.revision();
        let mut after = Revision::default();
        let mut scan = Scan::default();
        let keys = mvcc.keys().max(1);
        let mut seen = 0;
        while !member.lifecycle.is_stopping() {
            let records = mvcc.record_sizes(after, at);
            let records = records.map_err(|error| server::from_mvcc(&error))?;
            if records.is_empty() {
                return Ok(scan.finish(at, true));
            }
            for record in records {
                scan.add(&record.key, record.value_bytes, record.is_live);
                seen += usize::from(record.is_live);
                after = record.revision;
            }
            self.state.lock().percent = Some((100 * seen / keys).min(99) as u32);
        }
        Err(api::Error::Stopped)
    }
}
