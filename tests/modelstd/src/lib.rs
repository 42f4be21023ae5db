//! Threads, locks, time and system calls for the model checker, under the names of the real ones.
//!
//! `modelcheck` imports this crate as `std`, `parking_lot`, `tokio`, `rustix` and `socket2`, so the
//! shipped source compiles against it unchanged. Each module is therefore the union of the modules
//! with its name in those crates. [`sync`], [`thread`], [`time`], [`fs`], [`os`] and [`net`] have
//! only what is modelled: source that starts to use another primitive fails to compile, instead of
//! escaping the checker.
//!
//! Each operation is a step, before which shuttle may switch to another thread. [`model`] runs and
//! controls a scenario. Atomics are sequentially consistent, whatever their `Ordering` is.

mod atomics;
mod clock;
mod kernel;
mod locks;
pub mod model;
mod rw_lock;
mod scheduler;
mod steps;
mod system_calls;
pub mod thread;

pub use std::*;

pub use crate::locks::{Condvar, Mutex, MutexGuard};
pub use crate::rw_lock::{RwLock, RwLockReadGuard};
pub use crate::system_calls::Socket;

/// `std::sync` and `tokio::sync`. An operation on a channel of tokio is part of the step before it.
pub mod sync {
    pub use std::sync::{Arc, OnceLock, Weak};

    pub use shuttle::sync::mpsc;
    pub use tokio::sync::{oneshot, watch};

    /// `std::sync::atomic`
    pub mod atomic {
        pub use std::sync::atomic::{Ordering, fence};

        pub use crate::atomics::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize};
    }
}

/// `std::time` and `rustix::time`.
pub mod time {
    pub use std::time::Duration;

    pub use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};

    pub use crate::clock::Instant;
    pub use crate::system_calls::{timerfd_create, timerfd_settime};
}

/// `rustix::event`
pub mod event {
    pub use rustix::event::EventfdFlags;

    pub use crate::system_calls::eventfd;

    /// `rustix::event::epoll`
    pub mod epoll {
        pub use rustix::event::epoll::{CreateFlags, Event, EventData, EventFlags};

        pub use crate::system_calls::{
            epoll_add as add, epoll_create as create, epoll_wait as wait,
        };
    }
}

/// `std::fs`
pub mod fs {
    pub use crate::system_calls::File;
}

/// `std::os`
pub mod os {
    /// `std::os::fd`
    pub mod fd {
        pub use crate::system_calls::{AsFd, BorrowedFd, OwnedFd};
    }
}

/// `std::net` and `rustix::net`.
pub mod net {
    pub use std::net::Shutdown;

    pub use rustix::net::SendFlags;

    pub use crate::system_calls::{send, socket_pair};
}

/// `std::io`, `rustix::io` and `tokio::io`.
pub mod io {
    pub use std::io::*;

    pub use rustix::io::Errno;
    pub use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
}

/// `tokio::runtime`
pub mod runtime {
    /// Has no context to enter. tokio keeps it in the real thread, which all threads of a scenario
    /// share.
    #[derive(Debug)]
    pub struct Handle;

    impl Handle {
        pub fn enter(&self) -> Handle {
            Handle
        }
    }
}

/// `std::panic`
pub mod panic {
    pub use std::panic::{AssertUnwindSafe, UnwindSafe, resume_unwind};

    /// The payload of a panic that a scenario causes on purpose.
    #[derive(Debug)]
    pub struct OnPurpose;

    /// Catches only [`OnPurpose`]. The pool would otherwise hide a failed assertion in a task.
    pub fn catch_unwind<T>(call: impl FnOnce() -> T + UnwindSafe) -> std::thread::Result<T> {
        match std::panic::catch_unwind(call) {
            Err(payload) if !payload.is::<OnPurpose>() => resume_unwind(payload),
            result => result,
        }
    }
}
