//! Signals during an undo. They must neither leave a copy of the database in the scratch directory,
//! nor keep the user from learning what was written.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use parking_lot::Mutex;
use tokio::signal::unix::{SignalKind, signal};

/// A shell adds the number of the signal to this.
const SIGNALLED: i32 = 128;

#[derive(Clone, Default)]
pub(super) struct Interrupt(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    scratch: Option<PathBuf>,
    is_writing: bool,
    is_pending: bool,
}

impl Interrupt {
    pub(super) fn handle() -> Result<Self> {
        let interrupt = Self::default();
        for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()] {
            let mut signals = signal(kind).context("cannot handle signals")?;
            let interrupt = interrupt.clone();
            tokio::spawn(async move {
                while signals.recv().await.is_some() {
                    interrupt.receive(kind);
                }
            });
        }
        Ok(interrupt)
    }

    /// A signal removes this directory.
    pub(super) fn set_scratch(&self, directory: Option<PathBuf>) {
        self.0.lock().scratch = directory;
    }

    /// From now on the first signal only makes [`Interrupt::check`] fail.
    pub(super) fn defer(&self) {
        self.0.lock().is_writing = true;
    }

    pub(super) fn check(&self) -> Result<()> {
        ensure!(!self.0.lock().is_pending, "interrupted by a signal");
        Ok(())
    }

    fn receive(&self, kind: SignalKind) {
        let mut state = self.0.lock();
        if state.is_writing && !std::mem::replace(&mut state.is_pending, true) {
            return;
        }
        if let Some(directory) = &state.scratch {
            // Nothing else can be done about a failure.
            let _ = std::fs::remove_dir_all(directory);
        }
        std::process::exit(SIGNALLED + kind.as_raw_value());
    }
}
