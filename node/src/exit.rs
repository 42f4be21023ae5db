//! The ways out of the process: which signals end it, and that each way flushes the log first.
//!
//! | way | what happens |
//! |---|---|
//! | return from `main`, a panic in it, `process::exit` | [`log::flush`] |
//! | SIGTERM and SIGINT, once [`Signals`] listens | the member stops in order |
//! | these two before that, SIGHUP, SIGQUIT, an abort, a fault | [`log::flush`], then the signal ends the process |
//! | the signals that Go's runtime ignores | nothing |
//!
//! The calls go through the C library: it keeps the functions of `atexit` and reserves some signals,
//! and std and tokio install their handlers through it.
#![expect(
    unsafe_code,
    reason = "std and rustix have neither signal handlers nor a function that runs at the exit"
)]

use std::ffi::{c_int, c_void};
use std::io;
use std::ptr;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicUsize, Ordering};

use anyhow::{Context as _, Result};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::log;

/// By default these end a process, but etcd continues. logrotate's scripts send the first two, and
/// resource limits the last two; a write beyond the limit of file sizes then fails with an error.
const IGNORED: [c_int; 10] = [
    libc::SIGUSR1,
    libc::SIGUSR2,
    libc::SIGALRM,
    libc::SIGVTALRM,
    libc::SIGPROF,
    libc::SIGIO,
    libc::SIGPIPE,
    libc::SIGPWR,
    libc::SIGXCPU,
    libc::SIGXFSZ,
];

const FATAL: [c_int; 12] = [
    libc::SIGHUP,
    libc::SIGINT,
    libc::SIGTERM,
    libc::SIGQUIT,
    libc::SIGABRT,
    libc::SIGSEGV,
    libc::SIGBUS,
    libc::SIGILL,
    libc::SIGFPE,
    libc::SIGTRAP,
    libc::SIGSYS,
    libc::SIGSTKFLT,
];

/// How long the report of a fault may wait for standard error.
const REPORT_SECONDS_MAX: u32 = 1;

type Handler = extern "C" fn(c_int, *mut libc::siginfo_t, *mut c_void);

/// By signal, the address of the [`Handler`] that reports a stack overflow or an unreadable page of
/// the database; 0 if there is none.
static REPORTERS: [AtomicUsize; 32] = [const { AtomicUsize::new(0) }; 32];

/// The fault that is being reported.
static REPORTED: AtomicI32 = AtomicI32::new(0);

static IS_STOP_HANDLED: AtomicBool = AtomicBool::new(false);

/// The signals that stop the member in order. A signal that arrives while [`Signals::next`] is not
/// running is not lost.
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    /// Needs a runtime.
    pub(crate) fn listen() -> Result<Signals> {
        let signals = Signals {
            terminate: signal(SignalKind::terminate()).context("SIGTERM")?,
            interrupt: signal(SignalKind::interrupt()).context("SIGINT")?,
        };
        IS_STOP_HANDLED.store(true, Ordering::SeqCst);
        Ok(signals)
    }

    /// Waits for a signal, and logs it.
    pub(crate) async fn next(&mut self) {
        let signal = tokio::select! {
            _ = self.terminate.recv() => "terminated",
            _ = self.interrupt.recv() => "interrupt",
        };
        tracing::info!(signal, "received signal; shutting down");
    }
}

/// Installs the handlers. To be called once, before the first line is logged.
pub(crate) fn prepare() -> io::Result<()> {
    platform::install_fault_handler()?;
    // SAFETY: the function is valid until the process ends, and does not exit itself.
    if unsafe { libc::atexit(on_exit) } != 0 {
        return Err(io::ErrorKind::OutOfMemory.into());
    }
    let real_time = libc::SIGRTMIN()..=libc::SIGRTMAX();
    for signal in IGNORED.into_iter().chain(real_time) {
        // An emulator may reserve some of them.
        let _ = set_action(signal, libc::SIG_IGN);
    }
    for signal in FATAL {
        let previous = set_action(signal, on_fatal_signal as *const () as usize)?;
        let is_ignored = previous.sa_sigaction == libc::SIG_IGN;
        if is_ignored && matches!(signal, libc::SIGHUP | libc::SIGINT) {
            // As in Go, so that `nohup` works.
            set_action(signal, libc::SIG_IGN)?;
        } else if !is_ignored && previous.sa_flags & libc::SA_SIGINFO != 0 {
            REPORTERS[signal as usize].store(previous.sa_sigaction, Ordering::SeqCst);
        }
    }
    Ok(())
}

extern "C" fn on_exit() {
    log::flush();
}

extern "C" fn on_fatal_signal(signal: c_int, info: *mut libc::siginfo_t, context: *mut c_void) {
    // The handler of tokio also calls the one that it has replaced.
    if matches!(signal, libc::SIGTERM | libc::SIGINT) && IS_STOP_HANDLED.load(Ordering::SeqCst) {
        return;
    }
    log::flush();
    let reporter = REPORTERS[signal as usize].load(Ordering::SeqCst);
    if reporter != 0 {
        // The reporter writes to standard error itself, and may abort.
        let is_first = REPORTED.swap(signal, Ordering::SeqCst) == 0;
        let _ = set_action(libc::SIGABRT, libc::SIG_DFL);
        let _ = set_action(libc::SIGALRM, on_late_report as *const () as usize);
        // SAFETY: alarm takes a number. The address is that of a handler that was installed for this
        // signal with SA_SIGINFO, and it gets the kernel's arguments.
        unsafe {
            if is_first {
                libc::alarm(REPORT_SECONDS_MAX);
            }
            std::mem::transmute::<usize, Handler>(reporter)(signal, info, context);
        }
    }
    end_by(signal)
}

extern "C" fn on_late_report(_: c_int, _: *mut libc::siginfo_t, _: *mut c_void) {
    end_by(REPORTED.load(Ordering::SeqCst))
}

/// Ends the process by the signal, so that its parent sees the reason.
fn end_by(signal: c_int) -> ! {
    let _ = set_action(signal, libc::SIG_DFL);
    // SAFETY: these calls are async-signal-safe, and the set is initialised before it is read.
    unsafe {
        let mut signals = std::mem::zeroed();
        libc::sigemptyset(&mut signals);
        libc::sigaddset(&mut signals, signal);
        libc::pthread_sigmask(libc::SIG_UNBLOCK, &signals, ptr::null_mut());
        libc::raise(signal);
        // The kernel discards the signal in the first process of a container.
        libc::_exit(128 + signal)
    }
}

/// `handler` is `SIG_IGN`, `SIG_DFL` or the address of a [`Handler`]. Returns the previous action.
fn set_action(signal: c_int, handler: usize) -> io::Result<libc::sigaction> {
    // SAFETY: an all-zero sigaction is valid, and the handlers of this module call only
    // async-signal-safe functions.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        let mut previous = action;
        action.sa_sigaction = handler;
        action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK | libc::SA_RESTART;
        // The stack for signals has room for one handler, so other threads take further signals.
        libc::sigfillset(&mut action.sa_mask);
        if libc::sigaction(signal, &action, &mut previous) != 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(previous)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::Command;

    use super::*;
    use crate::log::Log;

    /// Tells the test that it is the child process, and how to end.
    const WAY: &str = "QUORATE_TEST_WAY_OUT";

    /// The parent reads nothing until the child has logged these, which are more than a pipe holds.
    const LINES: usize = 2000;

    #[test]
    fn every_way_out_of_the_process_writes_the_last_lines() {
        if let Ok(way) = std::env::var(WAY) {
            log_and_end(&way);
        }
        for (way, code, signal, last) in [
            ("exit", Some(3), None, ""),
            ("panic", Some(101), None, "panicked at"),
            ("abort", None, Some(libc::SIGABRT), ""),
            ("overflow", None, Some(libc::SIGABRT), "overflowed its stack"),
            ("1", None, Some(libc::SIGHUP), ""),
            ("3", None, Some(libc::SIGQUIT), ""),
            ("7", None, Some(libc::SIGBUS), "cannot read a mapped page"),
            ("15", None, Some(libc::SIGTERM), ""),
        ] {
            let mut child = Command::new("sh")
                .args(["-c", "ulimit -c 0; exec \"$@\"", "sh"])
                .arg(std::env::current_exe().unwrap())
                .arg("every_way_out_of_the_process")
                .env(WAY, way)
                .stdout(std::process::Stdio::piped())
                .stderr(std::process::Stdio::piped())
                .spawn()
                .unwrap();
            let mut stdout = io::BufReader::new(child.stdout.take().unwrap());
            io::BufRead::skip_until(&mut stdout, 0).unwrap();
            let output = child.wait_with_output().unwrap();
            let text = String::from_utf8(output.stderr).unwrap();
            assert_eq!(output.status.code(), code, "{way}");
            assert_eq!(output.status.signal(), signal, "{way}");
            assert_eq!(text.matches("\"a line\"").count(), LINES, "{way}");
            assert!(text.contains(last), "{way}");
        }
    }

    fn log_and_end(way: &str) {
        // The tests may run under `nohup`.
        set_action(libc::SIGHUP, libc::SIG_DFL).unwrap();
        prepare().unwrap();
        let log = Log {
            level: "info".to_owned(),
            json: true,
            outputs: vec!["stderr".to_owned()],
            rotation: None,
        };
        log::start(&log).unwrap();
        for _ in 0..LINES {
            tracing::info!("a line");
        }
        io::Write::write_all(&mut io::stdout(), b"\0\n").unwrap();
        match way {
            "exit" => std::process::exit(3),
            "panic" => panic!("a bug"),
            "abort" => std::process::abort(),
            "overflow" => overflow(0),
            // SAFETY: raise takes a number.
            signal => _ = unsafe { libc::raise(signal.parse().unwrap()) },
        }
        std::process::exit(0);
    }

    fn overflow(depth: u64) {
        if std::hint::black_box([depth; 128])[0] < u64::MAX {
            overflow(depth + 1);
            std::hint::black_box(());
        }
    }
}
