//! The signals of a mirror. None that can be handled ends it while its alarm is in the source.

use std::ffi::c_int;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, Result};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// These end the mirror after its cleanup.
const ENDING: [c_int; 6] =
    [libc::SIGINT, libc::SIGTERM, libc::SIGQUIT, libc::SIGABRT, libc::SIGXCPU, libc::SIGPWR];

/// By default these end a process too. A mirror may follow for days, and survives a closed terminal.
const IGNORED: [c_int; 7] = [
    libc::SIGHUP,
    libc::SIGUSR2,
    libc::SIGALRM,
    libc::SIGVTALRM,
    libc::SIGPROF,
    libc::SIGIO,
    libc::SIGXFSZ,
];

/// Sets `is_requested` at SIGUSR1, and calls `end` with the number of a signal that ends the mirror.
/// `end` runs on another thread, because the mirror's own may wait for a member, and it may block.
pub(super) fn handle(
    is_requested: Arc<AtomicBool>,
    end: impl FnOnce(c_int) + Clone + Send + 'static,
) -> Result<()> {
    let mut requests = listen(libc::SIGUSR1)?;
    tokio::spawn(async move {
        requests.recv().await;
        is_requested.store(true, Ordering::Relaxed);
    });
    for number in ENDING {
        let mut signals = listen(number)?;
        let end = end.clone();
        tokio::spawn(async move {
            if signals.recv().await.is_some() {
                tokio::task::spawn_blocking(move || end(number));
            }
        });
    }
    for number in IGNORED.into_iter().chain(libc::SIGRTMIN()..=libc::SIGRTMAX()) {
        // The handler stays without a listener. An emulator may reserve some of the signals.
        let _ = listen(number);
    }
    Ok(())
}

fn listen(number: c_int) -> Result<Signal> {
    signal(SignalKind::from_raw(number)).with_context(|| format!("cannot handle signal {number}"))
}
