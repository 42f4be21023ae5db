//! The file descriptors of a process.

use libc::{EPOLLIN, EPOLLOUT};

use super::Stop;
use crate::descriptions::{Description, Object};
use crate::ids::{DescriptionId, MachineId};
use crate::kernel::Kernel;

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
