//! The queue of lines, and the thread that writes them.
//!
//! [`Log::add`] never waits. If the file cannot be written, lines stay in the queue until it is full;
//! further ones are dropped and counted, and a line `AuditDropped` later marks the gap.
//!
//! With [`OnFailure::Refuse`], a call first waits in [`Log::write_ahead`] until a line about its start
//! is on disk. To refuse calls only after a failure would let some take effect without a line. The
//! calls that wait at the same time share one `fdatasync`.

use std::fmt;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use jiff::Timestamp;
use metrics::Computed;
use parking_lot::{Condvar, Mutex};
use tokio::sync::watch;

use crate::files::Files;
use crate::line::{Caller, Ending, Event, Outcome};
use crate::policy::Policy;
use crate::subject::Subject;
use crate::subjects;

/// Lines that wait for the writer, which may hold as many again. From half of it on, calls that need a
/// line are refused, so that the results of the others still fit.
pub const QUEUE_BYTES_MAX: usize = 16 << 20;

/// The writer collects lines for this long, unless a call waits for one. A wake-up for each line would
/// cost more than the line. A process that is killed loses the lines of this time.
const COLLECT_TIME: Duration = Duration::from_millis(20);

/// The most bytes in one write, unless a line is longer. It is the size of the smallest file.
const WRITE_BYTES_MAX: usize = 128 << 10;

/// The memory that each of the two buffers keeps after a burst.
const KEPT_BYTES: usize = 1 << 20;

/// How long a call, the start and the stop wait for the disk. Most clients give up after five seconds.
pub const DISK_WAIT_MAX: Duration = Duration::from_secs(3);

/// The pause after a write has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The settings of the audit log.
#[derive(Debug, Clone)]
pub struct Config {
    /// `--audit-log-path`
    pub path: PathBuf,
    /// `--audit-log-max-bytes`
    pub bytes_max: u64,
    /// `--audit-writes`, `--audit-reads`
    pub policy: Policy,
    /// `--audit-on-failure`
    pub on_failure: OnFailure,
}

/// What happens to a call whose line cannot be written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnFailure {
    Drop,
    Refuse,
}

/// The reason for which a call must not run.
#[derive(Debug)]
pub struct Refused(Arc<str>);

/// The audit log of a member.
pub struct Log {
    pub config: Config,
    /// `--name`
    member: String,
    next_id: AtomicU64,
    queue: Mutex<Queue>,
    has_work: Condvar,
    progress: watch::Sender<Progress>,
    written_lines: AtomicU64,
    dropped_lines: AtomicU64,
    refused_calls: AtomicU64,
    /// Receives the result of opening the file, and is disconnected when the writer has ended.
    ended: Mutex<mpsc::Receiver<io::Result<()>>>,
}

#[derive(Default)]
struct Queue {
    batch: Batch,
    /// Since when lines are dropped, and how many.
    gap: Option<(Timestamp, u64)>,
    is_closed: bool,
}

/// The lines that the writer takes at once.
#[derive(Default)]
struct Batch {
    /// The number of earlier batches.
    number: u64,
    text: Vec<u8>,
    lines: u64,
    /// A call waits until it is on disk.
    is_awaited: bool,
}

#[derive(Default)]
struct Progress {
    /// The number of batches that are written.
    written: u64,
    /// Why the writer does not advance.
    failure: Option<Arc<str>>,
    /// Since when it writes the present batch.
    busy_since: Option<Instant>,
}

impl Log {
    /// Starts the writer, and writes the line `AuditStarted`.
    ///
    /// # Errors
    /// The file cannot be written. A disk that is full or hangs is no error, since the cluster may
    /// need this member.
    pub fn open(config: Config, member: &str) -> io::Result<Arc<Self>> {
        let (report, ended) = mpsc::channel();
        let log = Arc::new(Self {
            config,
            member: member.to_owned(),
            // Above the IDs of earlier processes, and small enough for every reader of JSON.
            next_id: Timestamp::now().as_microsecond().unsigned_abs().into(),
            queue: Mutex::default(),
            has_work: Condvar::new(),
            progress: watch::Sender::default(),
            written_lines: AtomicU64::default(),
            dropped_lines: AtomicU64::default(),
            refused_calls: AtomicU64::default(),
            ended: Mutex::new(ended),
        });
        let Config { path, bytes_max, policy, on_failure } = &log.config;
        let settings = subjects::always()
            .with("writes", String::from_utf8_lossy(&policy.writes.text()))
            .with("reads", String::from_utf8_lossy(&policy.reads.text()))
            .with("on_failure", if *on_failure == OnFailure::Drop { "drop" } else { "refuse" });
        log.add_own("AuditStarted", &settings, Outcome::default());
        let mut files = Files::new(path.clone(), *bytes_max);
        let writer = log.clone();
        std::thread::Builder::new().name("audit".to_owned()).spawn(move || {
            let is_full = |kind| matches!(kind, ErrorKind::StorageFull | ErrorKind::QuotaExceeded);
            let refuses = writer.config.on_failure == OnFailure::Refuse;
            let opened = if refuses { files.require_sync() } else { Ok(()) };
            let opened = opened.and_then(|()| files.append(b"", false));
            let opened =
                opened.or_else(|error| if is_full(error.kind()) { Ok(()) } else { Err(error) });
            let _ = report.send(opened);
            writer.write_batches(files);
        })?;
        let opened = log.ended.lock().recv_timeout(DISK_WAIT_MAX);
        match opened {
            Ok(Err(error)) => {
                log.end_writer();
                return Err(error);
            }
            Ok(Ok(())) => {}
            Err(_) => log.fail_if(|progress| progress.written == 0, Self::delay()),
        }
        Ok(log)
    }

    /// The `id` for the lines of a new event.
    pub fn next_id(&self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Queues the lines of an event, or counts them as dropped.
    pub fn add(&self, event: &Event<'_>) {
        let now = Timestamp::now();
        let (text, lines) = event.lines(&self.member, now);
        let mut queue = self.queue.lock();
        if queue.batch.text.len() >= QUEUE_BYTES_MAX {
            queue.gap.get_or_insert((now, 0)).1 += lines;
            self.dropped_lines.fetch_add(lines, Ordering::Relaxed);
            return;
        }
        let is_first = queue.batch.text.is_empty();
        queue.batch.add(&text, lines);
        drop(queue);
        if is_first {
            self.has_work.notify_one();
        }
    }

    /// [`Log::add`] for something that has succeeded without a client.
    pub fn add_own(&self, method: &str, subject: &Subject, outcome: Outcome<'_>) {
        let ending = Ending::Succeeded(outcome);
        self.add(&Event { id: self.next_id(), method, caller: Caller::default(), subject, ending });
    }

    /// Queues the lines of an event. The future returns when they are on disk.
    ///
    /// # Errors
    /// The file cannot be written, or not in time. The lines may still be written later.
    pub fn write_ahead<'a>(
        &'a self,
        event: &Event<'_>,
    ) -> impl Future<Output = Result<(), Refused>> + Send + use<'a> {
        let queued = self.add_awaited(event);
        async move {
            let written = async { self.wait_for(queued?).await }.await;
            written.inspect_err(|_| {
                self.refused_calls.fetch_add(1, Ordering::Relaxed);
            })
        }
    }

    /// Writes the line `AuditStopped` and all before it, if the disk allows that in time.
    pub fn close(&self) {
        self.add_own("AuditStopped", &subjects::always(), Outcome::default());
        self.end_writer();
        let deadline = Instant::now() + DISK_WAIT_MAX;
        let ended = self.ended.lock();
        while ended.recv_timeout(deadline.saturating_duration_since(Instant::now())).is_ok() {}
        let has_batch = self.progress.borrow().busy_since.is_some();
        if has_batch || !self.queue.lock().batch.text.is_empty() {
            tracing::error!(
                path = %self.config.path.display(),
                "the last lines of the audit log are lost, because it cannot be written"
            );
        }
    }

    fn end_writer(&self) {
        let mut queue = self.queue.lock();
        queue.is_closed = true;
        queue.batch.is_awaited = true;
        self.has_work.notify_one();
    }

    /// Returns the number of the batch.
    fn add_awaited(&self, event: &Event<'_>) -> Result<u64, Refused> {
        if let Some(failure) = &self.progress.borrow().failure {
            return Err(Refused(failure.clone()));
        }
        let (text, lines) = event.lines(&self.member, Timestamp::now());
        let batch = &mut self.queue.lock().batch;
        if batch.text.len() >= QUEUE_BYTES_MAX / 2 {
            return Err(Refused("its disk is too slow for these calls".into()));
        }
        batch.add(&text, lines);
        if !std::mem::replace(&mut batch.is_awaited, true) {
            self.has_work.notify_one();
        }
        Ok(batch.number)
    }

    async fn wait_for(&self, batch: u64) -> Result<(), Refused> {
        let mut progress = self.progress.subscribe();
        let ended = progress.wait_for(|now| now.written > batch || now.failure.is_some());
        if tokio::time::timeout(DISK_WAIT_MAX, ended).await.is_err() {
            self.fail_if_late();
        }
        let progress = self.progress.borrow();
        if progress.written > batch {
            return Ok(());
        }
        Err(Refused(progress.failure.clone().unwrap_or_else(|| "its disk is too slow".into())))
    }

    /// A writer that hangs cannot report that itself.
    fn fail_if_late(&self) {
        let is_late = |progress: &Progress| {
            progress.busy_since.is_some_and(|since| since.elapsed() >= DISK_WAIT_MAX)
        };
        self.fail_if(is_late, Self::delay());
    }

    fn delay() -> String {
        format!("its disk has not responded for {DISK_WAIT_MAX:?}")
    }

    /// Records a failure, which lasts until the writer has completed its next batch. `is_failing` runs
    /// under the lock, since no call would add another batch after a failure that was recorded late.
    fn fail_if(&self, is_failing: impl FnOnce(&Progress) -> bool, reason: String) {
        let is_new = self.progress.send_if_modified(|progress| {
            let is_new = progress.failure.is_none() && is_failing(progress);
            if is_new {
                progress.failure = Some(reason.as_str().into());
            }
            is_new
        });
        if is_new {
            tracing::error!(
                path = %self.config.path.display(),
                error = reason,
                on_failure = ?self.config.on_failure,
                "the audit log cannot be written; free or repair its disk"
            );
        }
    }

    /// The writer. It retries a write until the log is closed.
    fn write_batches(&self, mut files: Files) {
        let mut batch = Batch::default();
        loop {
            let is_last = self.take(&mut batch);
            self.progress.send_if_modified(|progress| {
                progress.busy_since = Some(Instant::now());
                false
            });
            let mut rest = &batch.text[..];
            while !rest.is_empty() {
                let (lines, later) = split_lines(rest);
                match files.append(lines, batch.is_awaited) {
                    Ok(()) => rest = later,
                    Err(_) if self.queue.lock().is_closed => return,
                    Err(error) => {
                        self.fail_if(|_| true, error.to_string());
                        std::thread::sleep(RETRY_PAUSE);
                    }
                }
            }
            self.written_lines.fetch_add(batch.lines, Ordering::Relaxed);
            let written = Progress { written: batch.number + 1, ..Progress::default() };
            if self.progress.send_replace(written).failure.is_some() {
                tracing::info!(
                    dropped_lines = self.dropped_lines.load(Ordering::Relaxed),
                    "the audit log is written again"
                );
            }
            if is_last {
                return;
            }
        }
    }

    /// Waits for lines, and exchanges them for `batch`. Returns whether the log is closed.
    fn take(&self, batch: &mut Batch) -> bool {
        let mut text = std::mem::take(&mut batch.text);
        text.clear();
        text.shrink_to(KEPT_BYTES);
        let mut queue = self.queue.lock();
        self.has_work.wait_while(&mut queue, |queue| queue.batch.lines == 0 && !queue.is_closed);
        self.has_work.wait_while_for(&mut queue, |queue| !queue.batch.is_awaited, COLLECT_TIME);
        let next = Batch { number: queue.batch.number + 1, text, lines: 0, is_awaited: false };
        *batch = std::mem::replace(&mut queue.batch, next);
        if let Some((since, lines)) = queue.gap.take() {
            let gap = subjects::always()
                .with("lines", lines.to_string())
                .with("since", since.to_string());
            let event = Event {
                id: self.next_id(),
                method: "AuditDropped",
                caller: Caller::default(),
                subject: &gap,
                ending: Ending::Succeeded(Outcome::default()),
            };
            let (text, lines) = event.lines(&self.member, Timestamp::now());
            batch.add(&text, lines);
        }
        queue.is_closed
    }
}

impl Batch {
    fn add(&mut self, text: &str, lines: u64) {
        self.text.extend_from_slice(text.as_bytes());
        self.lines += lines;
    }
}

impl fmt::Display for Refused {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            formatter,
            "the call was not executed, because the audit log of this member cannot be written: {}; use another member, repair the disk, or restart with --audit-on-failure=drop",
            self.0
        )
    }
}

/// Splits off the whole lines for one write.
fn split_lines(text: &[u8]) -> (&[u8], &[u8]) {
    let first = &text[..text.len().min(WRITE_BYTES_MAX)];
    let last_end = first.iter().rposition(|byte| *byte == b'\n');
    text.split_at(last_end.map_or(text.len(), |end| end + 1))
}

/// Declares the metrics, which are 0 without a log.
pub fn metrics(log: Computed<Option<Arc<Log>>>) -> Computed<Option<Arc<Log>>> {
    fn count(log: &Option<Arc<Log>>, counter: fn(&Log) -> &AtomicU64) -> u64 {
        log.as_ref().map_or(0, |log| counter(log).load(Ordering::Relaxed))
    }
    log.counter(
        "quorate_audit_lines_written_total",
        "Lines that were written to the audit log.",
        |log| count(log, |log| &log.written_lines),
    )
    .counter(
        "quorate_audit_lines_dropped_total",
        "Lines of the audit log that were lost because its queue was full.",
        |log| count(log, |log| &log.dropped_lines),
    )
    .counter(
        "quorate_audit_calls_refused_total",
        "Calls that were not executed because the audit log could not be written.",
        |log| count(log, |log| &log.refused_calls),
    )
    .gauge("quorate_audit_failing", "Whether writes to the audit log fail or hang.", |log| {
        log.as_ref().is_some_and(|log| {
            log.fail_if_late();
            log.progress.borrow().failure.is_some()
        })
    })
}
