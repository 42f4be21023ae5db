//! Open file descriptions: what a file descriptor refers to.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::rc::Rc;
use std::sync::Arc;

use platform::DiskFile;

use crate::ids::{DescriptionId, EventKey, MachineId, ThreadId};
use crate::network::SocketId;

/// An epoll instance tells duplicated descriptors apart.
pub(crate) type Interest = (DescriptionId, u64);

pub(crate) struct Description {
    pub object: Object,
    /// The position of `read`, in bytes, or of `getdents64`, in names.
    pub position: u64,
    pub is_nonblocking: bool,
    /// The epoll instances that wait for it, each with the descriptor that it was given.
    pub watchers: Vec<(DescriptionId, u64)>,
    pub descriptors: u32,
}

pub(crate) enum Object {
    Closed,
    /// One of the three standard streams.
    Log,
    File(OpenFile),
    Directory {
        path: Rc<str>,
        names: Vec<String>,
    },
    /// A file of `/proc`.
    Text(String),
    /// A shared library on the host.
    Library(Rc<File>),
    /// A TCP socket that neither listens nor is connected yet.
    NewSocket {
        port: u16,
    },
    Listener {
        machine: MachineId,
        port: u16,
    },
    Stream(SocketId),
    Epoll(Epoll),
    /// An eventfd.
    Counter(u64),
    /// A timerfd.
    Timer {
        event: Option<EventKey>,
        has_expired: bool,
    },
}

/// A file on a simulated disk.
#[derive(Clone)]
pub(crate) struct OpenFile {
    pub handle: Arc<dyn DiskFile>,
    pub inode: u64,
    /// When it was opened.
    pub path: Rc<str>,
}

#[derive(Default)]
pub(crate) struct Epoll {
    /// The wanted events, and the caller's data.
    pub interests: BTreeMap<Interest, (i32, u64)>,
    /// Those that have changed since they were last reported.
    pub changed: VecDeque<Interest>,
    pub waiting: Vec<ThreadId>,
}
