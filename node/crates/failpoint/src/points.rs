//! The failpoints of the program, and what each does at the moment.
//!
//! As in gofail, a failpoint is locked while its action runs: a second thread that reaches it during
//! a `sleep` waits, and then sleeps too. Setting and clearing do not wait.

use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::task::{Context, Poll, Waker};

use crate::terms::{Action, Terms, Value};

/// The exit code of a Go program that panics.
const PANIC_EXIT_CODE: i32 = 2;

/// The names, sorted. A name that is not in this list does not compile.
pub(crate) const NAMES: [&str; 36] = [
    "afterCommit",
    "afterStartDBTxn",
    "afterWritebackBuf",
    "applyAfterOpenSnapshot",
    "applyBeforeOpenSnapshot",
    "beforeApplyOneConfChange",
    "beforeApplyOneEntryNormal",
    "beforeCheckpointInLeaseRenew",
    "beforeCommit",
    "beforeSendWatchResponse",
    "beforeStartDBTxn",
    "beforeWritebackBuf",
    "commitAfterPreCommitHook",
    "commitBeforePreCommitHook",
    "compactAfterAcquiredBatchTxLock",
    "compactAfterCommitBatch",
    "compactAfterCommitScheduledCompact",
    "compactAfterSetFinishedCompact",
    "compactBeforeCommitBatch",
    "compactBeforeCommitScheduledCompact",
    "compactBeforeSetFinishedCompact",
    "defragBeforeCopy",
    "defragBeforeRename",
    "defragOpenFileError",
    "defragdbFail",
    "raftAfterApplySnap",
    "raftAfterSave",
    "raftAfterSaveSnap",
    "raftAfterWALRelease",
    "raftBeforeApplySnap",
    "raftBeforeFollowerSend",
    "raftBeforeLeaderSend",
    "raftBeforeSave",
    "raftBeforeSaveSnap",
    "snapDBDirSyncError",
    "snapDBRenameBeforeDirSync",
];

type Point = RwLock<Option<Arc<Terms>>>;

static POINTS: [Point; NAMES.len()] = [const { RwLock::new(None) }; NAMES.len()];

/// Held while an HTTP response is computed and sent, and during a crash: a client that sets a
/// failpoint to `panic` receives the response first.
static RESPONSE: Mutex<()> = Mutex::new(());

/// Why a failpoint cannot be set, cleared or read. The texts are those of gofail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Error {
    Unknown,
    Disabled,
    InvalidTerms,
}

impl std::fmt::Display for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Error::Unknown => "failpoint: failpoint does not exist",
            Error::Disabled => "failpoint: failpoint is disabled",
            Error::InvalidTerms => "failpoint: could not parse terms",
        })
    }
}

/// The position of a name in the list, for [`crate::failpoint!`].
pub const fn index_of(name: &str) -> usize {
    let mut index = 0;
    while index < NAMES.len() {
        if equal(NAMES[index].as_bytes(), name.as_bytes()) {
            return index;
        }
        index += 1;
    }
    panic!("this failpoint is missing in node/crates/failpoint/src/points.rs")
}

/// `==` is not available in constants.
const fn equal(a: &[u8], b: &[u8]) -> bool {
    if a.len() != b.len() {
        return false;
    }
    let mut at = 0;
    while at < a.len() {
        if a[at] != b[at] {
            return false;
        }
        at += 1;
    }
    true
}

/// Runs the action of a failpoint that returns nothing.
pub fn hit(point: usize) {
    if let Some(value) = evaluate(point)
        && value != Value::Nothing
    {
        wrong_type(point, &value, "struct{}");
    }
}

/// Runs the action of a failpoint that returns a text. Returns the text of `return("text")`.
pub fn text(point: usize) -> Option<String> {
    match evaluate(point)? {
        Value::Text(text) => Some(text),
        other => {
            wrong_type(point, &other, "string");
            None
        }
    }
}

/// Whether a failpoint is set. Runs no action.
pub fn is_set(point: usize) -> bool {
    current(point).is_some()
}

/// [`hit`] for async code: the action runs on a thread of its own, so that a `sleep` does not block
/// the other tasks of the runtime.
#[derive(Debug)]
pub struct Hit {
    point: usize,
    running: Option<Arc<Mutex<Running>>>,
}

#[derive(Debug, Default)]
struct Running {
    done: bool,
    waker: Option<Waker>,
}

impl Hit {
    /// The action runs when this future is polled for the first time.
    pub fn new(point: usize) -> Hit {
        Hit { point, running: None }
    }
}

impl Future for Hit {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let point = self.point;
        if let Some(running) = &self.running {
            let mut running = lock(running);
            if running.done {
                return Poll::Ready(());
            }
            running.waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        if current(point).is_none() {
            return Poll::Ready(());
        }
        let running =
            Arc::new(Mutex::new(Running { done: false, waker: Some(context.waker().clone()) }));
        self.running = Some(running.clone());
        std::thread::spawn(move || {
            hit(point);
            let mut running = lock(&running);
            running.done = true;
            if let Some(waker) = running.waker.take() {
                waker.wake();
            }
        });
        Poll::Pending
    }
}

/// Sets what a failpoint does.
pub(crate) fn set(name: &str, text: &str) -> Result<(), Error> {
    let point = find(name)?;
    let terms = Terms::parse(text).ok_or_else(|| {
        eprintln!("failed to enable \"{name}={text}\" ({})", Error::InvalidTerms);
        Error::InvalidTerms
    })?;
    *point.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(terms));
    Ok(())
}

/// A cleared failpoint does nothing. An action that is running ends as usual.
pub(crate) fn clear(name: &str) -> Result<(), Error> {
    let point = find(name)?;
    let before = point.write().unwrap_or_else(PoisonError::into_inner).take();
    before.map(drop).ok_or(Error::Disabled)
}

/// The terms of a failpoint, and how many times one of their actions has run.
pub(crate) fn status(name: &str) -> Result<(String, u64), Error> {
    let point = find(name)?;
    let terms = point.read().unwrap_or_else(PoisonError::into_inner);
    let terms = terms.as_ref().ok_or(Error::Disabled)?;
    Ok((terms.text().to_owned(), terms.count()))
}

/// No failpoint ends the process until the guard is dropped.
pub(crate) fn delay_crashes() -> MutexGuard<'static, ()> {
    lock(&RESPONSE)
}

fn find(name: &str) -> Result<&'static Point, Error> {
    let index = NAMES.binary_search(&name).map_err(|_| Error::Unknown)?;
    Ok(&POINTS[index])
}

fn current(point: usize) -> Option<Arc<Terms>> {
    POINTS[point].read().unwrap_or_else(PoisonError::into_inner).clone()
}

/// Runs the next action of the failpoint, and returns the value of a `return`.
pub(crate) fn evaluate(point: usize) -> Option<Value> {
    let name = NAMES[point];
    current(point)?.next(|action| match action {
        Action::Off => None,
        Action::Return(value) => Some(value.clone()),
        Action::Panic => crash(name),
        Action::Print => {
            eprintln!("failpoint print: {name}");
            None
        }
        Action::Sleep(value) => {
            match value.duration() {
                Some(duration) => std::thread::sleep(duration),
                None => eprintln!("failpoint: ignoring sleep({value}) on {name}"),
            }
            None
        }
    })
}

/// Ends the process like a panic in Go: at once, on any thread, without cleaning up.
fn crash(name: &str) -> ! {
    let _response = lock(&RESPONSE);
    eprintln!("panic: failpoint panic: {name}");
    std::process::exit(PANIC_EXIT_CODE)
}

fn wrong_type(point: usize, value: &Value, expected: &str) {
    eprintln!("failpoint: {:?} got value {value} but expected type {expected:?}", NAMES[point]);
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
