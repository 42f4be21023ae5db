//! The log of the process. A thread that logs only formats the line and queues it, so an output
//! that nobody reads stops neither the member nor another output.
//!
//! ```text
//!   any thread ─▶ format ─┬─▶ queue ─▶ writer ─▶ standard error
//!                         └─▶ queue ─▶ writer ─▶ file, journal, standard output
//! ```
//!
//! [`flush`] waits for the writers; `exit.rs` calls it on every way out of the process.

pub(crate) mod format;
mod output;
pub(crate) mod queue;
mod rotation;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::Write as _;
use std::panic::PanicHookInfo;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use tracing::{Event, Subscriber};
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;

use self::format::{Format, Line};
use self::output::Output;
use self::queue::Queue;
pub(crate) use self::rotation::Rotation;

/// The process exits without its queued lines if no output accepts any for this long. An output
/// that is slow gets only the last lines after the same time.
pub(crate) const LOG_EXIT_WAIT: Duration = Duration::from_secs(5);

/// A signal handler cannot wait for a condition variable, so [`flush`] polls.
const FLUSH_POLL: Duration = Duration::from_millis(1);

static QUEUES: OnceLock<Queues> = OnceLock::new();

/// `--log-*`
#[derive(Debug, Clone)]
pub(crate) struct Log {
    /// `--log-level`
    pub level: String,
    /// `--log-format=json`
    pub json: bool,
    /// `--log-outputs`
    pub outputs: Vec<String>,
    /// `--enable-log-rotation`, for the only file among the outputs.
    pub rotation: Option<Rotation>,
}

struct Queues {
    /// Also exists if it is not in `--log-outputs`.
    stderr: Arc<Queue>,
    outputs: Vec<Arc<Queue>>,
    /// The process exits, and takes no further lines.
    is_closed: AtomicBool,
}

/// Opens the outputs, starts their writers, and sends the messages of panics to the log.
pub(crate) fn start(log: &Log) -> Result<()> {
    let level = match log.level.as_str() {
        "debug" => LevelFilter::DEBUG,
        "info" => LevelFilter::INFO,
        "warn" => LevelFilter::WARN,
        _ => LevelFilter::ERROR,
    };
    let format = if log.json { Format::Json } else { Format::Console };
    let queues = start_writers(log, format)?;
    let queues = QUEUES.get_or_init(|| queues);
    tracing_subscriber::registry()
        .with(Lines { format, queues }.with_filter(level))
        .try_init()
        .context("logging was started twice")?;
    server::observe_log(output_counters);
    std::panic::set_hook(Box::new(|panic| log_panic(queues, panic)));
    Ok(())
}

/// Opens the outputs without using them.
pub(crate) fn try_outputs(log: &Log) -> Result<()> {
    let stderr = Arc::new(Queue::default());
    for name in log.outputs.iter().filter(|name| !matches!(name.as_str(), "default" | "stderr")) {
        Output::open(name, log.rotation, &stderr)?;
    }
    Ok(())
}

/// Writes plain text to standard error, after the lines that are queued for it.
pub(crate) fn to_stderr(text: &str) {
    match QUEUES.get() {
        Some(queues) => queues.stderr.push(Arc::new(Line::plain(text))),
        // The terminal may be gone.
        None => drop(writeln!(std::io::stderr(), "{text}")),
    }
}

/// Ends the log, and waits for the queued lines as long as an output accepts them. It neither locks
/// nor allocates, because signal handlers call it.
pub(crate) fn flush() {
    let Some(queues) = QUEUES.get() else {
        return;
    };
    queues.is_closed.store(true, Ordering::Relaxed);
    // Standard error is last, because the other writers pass lines to it.
    let all = || queues.outputs.iter().chain([&queues.stderr]);
    let began = Instant::now();
    let mut progressed = began;
    let mut finished_before = 0;
    while !all().all(|queue| queue.is_idle()) {
        let finished: u64 = all().map(|queue| queue.finished()).sum();
        if finished != finished_before {
            finished_before = finished;
            progressed = Instant::now();
        } else if progressed.elapsed() > LOG_EXIT_WAIT {
            return;
        }
        if began.elapsed() > LOG_EXIT_WAIT {
            all().for_each(|queue| queue.keep_last_lines());
        }
        std::thread::sleep(FLUSH_POLL);
    }
}

fn output_counters() -> Vec<server::LogOutput> {
    let outputs = QUEUES.get().into_iter().flat_map(|queues| &queues.outputs);
    outputs.map(|queue| queue.counters()).collect()
}

/// Outputs that are the same file or pipe share a writer, which keeps their lines apart.
fn start_writers(log: &Log, format: Format) -> Result<Queues> {
    let stderr = Output::stderr();
    let stderr_id = stderr.file_id();
    let stderr = stderr.start(format)?;
    let mut started = vec![(stderr_id, stderr.clone())];
    let mut outputs = Vec::new();
    for name in &log.outputs {
        if matches!(name.as_str(), "default" | "stderr") {
            outputs.push(stderr.clone());
            continue;
        }
        let output = Output::open(name, log.rotation, &stderr)?;
        let id = output.file_id();
        let same = started.iter().find(|(other, _)| id.is_some() && *other == id);
        let queue = match same {
            Some((_, queue)) => queue.clone(),
            None => output.start(format)?,
        };
        started.push((id, queue.clone()));
        outputs.push(queue);
    }
    Ok(Queues { stderr, outputs, is_closed: AtomicBool::new(false) })
}

/// Rust's own hook writes to standard error. A thread that waited there would never unwind, and so
/// never stop the member.
fn log_panic(queues: &Queues, panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let text = format!("thread '{}' {panic}", thread.name().unwrap_or("unnamed"));
    tracing::error!("{text}");
    let is_stderr = |queue| Arc::ptr_eq(queue, &queues.stderr);
    if !queues.outputs.iter().any(is_stderr) {
        to_stderr(&text);
    }
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        to_stderr(&backtrace.to_string());
    }
}

struct Lines {
    format: Format,
    queues: &'static Queues,
}

impl<S: Subscriber> Layer<S> for Lines {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if self.queues.is_closed.load(Ordering::Relaxed) {
            return;
        }
        let line = Arc::new(self.format.event(event));
        for queue in &self.queues.outputs {
            queue.push(line.clone());
        }
    }
}
