//! Open file descriptions, and the file descriptors that refer to them.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::rc::Rc;
use std::sync::Arc;

use libc::{EPOLLIN, EPOLLOUT};
use platform::DiskFile;

use crate::calls::Stop;
use crate::kernel::{EventKey, Kernel};
use crate::machine::MachineId;
use crate::network::SocketId;
use crate::scheduler::ThreadId;

pub(crate) type DescriptionId = usize;

/// An epoll instance tells duplicated descriptors apart.
pub(crate) type Interest = (DescriptionId, u64);

pub(crate) struct Description {
    pub object: Object,
    /// The position of `read`, in bytes, or of `getdents64`, in names.
    pub position: u64,
    pub is_nonblocking: bool,
    /// The epoll instances that wait for it, each with the descriptor that it was given.
    pub watchers: Vec<(DescriptionId, u64)>,
    descriptors: u32,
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

impl Kernel {
    /// Returns the descriptor of a new description.
    pub(crate) fn open(&mut self, machine: MachineId, object: Object) -> u64 {
        self.descriptions.push(Description {
            object,
            position: 0,
            is_nonblocking: false,
            watchers: Vec::new(),
            descriptors: 0,
        });
        self.add_descriptor(machine, self.descriptions.len() - 1)
    }

    /// Returns the lowest free descriptor.
    pub(crate) fn add_descriptor(&mut self, machine: MachineId, description: DescriptionId) -> u64 {
        self.descriptions[description].descriptors += 1;
        let descriptors = &mut self.process(machine).descriptors;
        let fd = descriptors.iter().position(Option::is_none).unwrap_or(descriptors.len());
        descriptors.resize(descriptors.len().max(fd + 1), None);
        descriptors[fd] = Some(description);
        fd as u64
    }

    pub(crate) fn find(&mut self, machine: MachineId, fd: u64) -> Result<DescriptionId, Stop> {
        let found = self.process(machine).descriptors.get(fd as u32 as usize);
        found.copied().flatten().ok_or(Stop::Fails(libc::EBADF))
    }

    pub(crate) fn object(&mut self, machine: MachineId, fd: u64) -> Result<&mut Object, Stop> {
        let description = self.find(machine, fd)?;
        Ok(&mut self.descriptions[description].object)
    }

    pub(crate) fn close(&mut self, machine: MachineId, fd: u64) -> Result<u64, Stop> {
        let id = self.find(machine, fd)?;
        self.process(machine).descriptors[fd as u32 as usize] = None;
        let description = &mut self.descriptions[id];
        description.descriptors -= 1;
        if description.descriptors > 0 {
            return Ok(0);
        }
        let object = std::mem::replace(&mut description.object, Object::Closed);
        for (epoll, fd) in std::mem::take(&mut description.watchers) {
            if let Object::Epoll(epoll) = &mut self.descriptions[epoll].object {
                epoll.interests.remove(&(id, fd));
            }
        }
        match object {
            Object::Stream(socket) => self.network.close(socket, self.now),
            Object::Listener { machine, port } => {
                self.network.close_listener(machine, port, self.now);
            }
            Object::Timer { event: Some(key), .. } => drop(self.events.remove(&key)),
            _ => {}
        }
        Ok(0)
    }

    /// The events of epoll that hold for a description now.
    pub(crate) fn readiness(&self, description: DescriptionId) -> i32 {
        let readable = |is_readable: bool| if is_readable { EPOLLIN } else { 0 };
        match &self.descriptions[description].object {
            Object::Stream(socket) => self.network.readiness(*socket),
            Object::Listener { machine, port } => {
                readable(self.network.has_backlog(*machine, *port))
            }
            Object::Counter(count) => readable(*count > 0) | EPOLLOUT,
            Object::Timer { has_expired, .. } => readable(*has_expired),
            _ => 0,
        }
    }
}
