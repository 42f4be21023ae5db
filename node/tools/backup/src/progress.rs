//! The progress of a command, in the log or in a bar, and over HTTP.

use std::io::{self, Read};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use indicatif::{ProgressBar, ProgressStyle};
use jiff::Timestamp;
use parking_lot::Mutex;
use serde_json::json;

use crate::http;
use crate::layout::Head;

/// The bar shows its time also while a step makes no progress.
const REDRAW_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Clone, Default)]
pub(crate) struct Progress(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    step: String,
    done: u64,
    total: u64,
    has_bar: bool,
    /// That of the current step.
    bar: Option<ProgressBar>,
    head: Option<Head>,
    history: u32,
    audit: Option<(Instant, Option<Timestamp>)>,
}

impl Progress {
    /// For a command that a person runs: it logs no steps, and draws a bar if it has a terminal.
    pub(crate) fn with_bar() -> Self {
        Self(Arc::new(Mutex::new(State { has_bar: true, ..State::default() })))
    }

    /// Removes the bar, before other output.
    pub(crate) fn end(&self) {
        let mut state = self.0.lock();
        state.step.clear();
        state.bar.take().inspect(ProgressBar::finish_and_clear);
    }

    /// Begins a step, and logs it.
    pub(crate) fn step(&self, step: impl Into<String>) {
        let step = step.into();
        let mut state = self.0.lock();
        if step != state.step && state.has_bar {
            state.bar.take().inspect(ProgressBar::finish_and_clear);
            let bar = ProgressBar::no_length().with_style(style("{msg} ({elapsed})"));
            let bar = bar.with_message(step.clone());
            bar.enable_steady_tick(REDRAW_INTERVAL);
            state.bar = Some(bar);
        } else if step != state.step {
            eprintln!("{:.3} {step}", Timestamp::now());
        }
        state.step = step;
        state.done = 0;
        state.total = 0;
    }

    /// Sets how much of the step is done, in any unit. The total is 0 if it is unknown.
    pub(crate) fn advance(&self, done: u64, total: u64) {
        let mut state = self.0.lock();
        state.done = done;
        state.total = total;
        let Some(bar) = &state.bar else { return };
        if bar.length() != Some(total) {
            bar.set_length(total);
            bar.set_style(match total {
                0 => style("{msg}: {human_pos} ({elapsed})"),
                _ => style("{msg} [{bar:40}] {percent} % ({eta} left)"),
            });
        }
        bar.set_position(done);
    }

    /// Advances the step while `total` bytes are read.
    pub(crate) fn reading<R: Read>(&self, source: R, total: u64) -> impl Read + use<R> {
        self.advance(0, total);
        Counting { source, progress: self.clone(), done: 0, total }
    }

    pub(crate) fn archived(&self, history: u32, head: &Head) {
        let mut state = self.0.lock();
        state.history = history;
        state.head = Some(head.clone());
    }

    /// Records when the snapshots were listed, and the time of the newest complete one.
    pub(crate) fn audited(&self, started: Instant, snapshot_time: Option<Timestamp>) {
        self.0.lock().audit = Some((started, snapshot_time));
    }

    /// Responds to every request with the progress.
    pub(crate) fn serve(&self, address: SocketAddr) -> Result<()> {
        let progress = self.clone();
        http::serve(address, "application/json", move || progress.json())
    }

    fn json(&self) -> String {
        let state = self.0.lock();
        let message = match state.done.saturating_mul(100).checked_div(state.total) {
            Some(percent) => format!("{}: {percent}%", state.step),
            None => state.step.clone(),
        };
        // Computed here, so that it does not depend on the clock of another node.
        let lag = |head: &Head| Timestamp::now().duration_since(head.time).as_secs().max(0);
        let lag = state.head.as_ref().map(lag);
        let audit = state.audit.map(|(started, snapshot_time)| {
            json!({"ageSeconds": started.elapsed().as_secs(), "snapshotTime": snapshot_time})
        });
        let auth_change = state.head.as_ref().and_then(|head| head.auth_changes.last_time());
        json!({"message": message, "archive": state.head, "lagSeconds": lag, "audit": audit,
            "history": state.history, "authChangeTime": auth_change})
        .to_string()
    }
}

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).expect("a valid template").progress_chars("=> ")
}

struct Counting<R> {
    source: R,
    progress: Progress,
    done: u64,
    total: u64,
}

impl<R: Read> Read for Counting<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.source.read(buffer)?;
        self.done += read as u64;
        self.progress.advance(self.done, self.total);
        Ok(read)
    }
}
