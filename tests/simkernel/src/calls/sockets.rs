//! The calls of sockets. They never block, and there is no IPv6.

use std::net::{Ipv4Addr, SocketAddrV4};

use super::{Call, Outcome, Stop};
use crate::descriptions::Object;
use crate::ids::MachineId;
use crate::kernel::Kernel;
use crate::memory::Memory;
use crate::network::{Owner, SocketId};
use crate::{MILLISECOND, SECOND};

/// The size of a `sockaddr_in`.
const ADDRESS_BYTES: u32 = 16;

/// Offsets in a `tcp_info`. Its other fields are zero.
const RETRANSMITS: usize = 2;
const PROBES: usize = 3;
const LAST_ACK_RECV: usize = 56;
const BYTES_ACKED: usize = 120;

impl Kernel {
    pub(super) fn create_socket(&mut self, call: &Call) -> Outcome {
        let [family, kind, ..] = call.arguments.map(|argument| argument as i32);
        if family != libc::AF_INET {
            return Err(Stop::Fails(libc::EAFNOSUPPORT));
        }
        if kind & !(libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK) != libc::SOCK_STREAM {
            return Err(Stop::Unsupported);
        }
        let fd = self.open(call.machine, Object::NewSocket { port: 0 });
        self.set_nonblocking(call, fd, kind & libc::SOCK_NONBLOCK != 0)?;
        Ok(fd)
    }

    pub(super) fn create_pair(&mut self, call: &Call) -> Outcome {
        let address = call.arguments[3];
        for (socket, offset) in self.network.pair(call.machine).into_iter().zip([0, 4]) {
            let fd = self.open_stream(call.machine, socket)?;
            call.memory.set_u32(address + offset, fd as u32);
        }
        Ok(0)
    }

    /// A socket listens at all addresses of its machine.
    pub(super) fn bind(&mut self, call: &Call) -> Outcome {
        let [fd, address, ..] = call.arguments;
        let Object::NewSocket { port } = self.object(call.machine, fd)? else {
            return Err(Stop::Fails(libc::EINVAL));
        };
        *port = read_address(call.memory, address).port();
        Ok(0)
    }

    pub(super) fn listen(&mut self, call: &Call) -> Outcome {
        let id = self.find(call.machine, call.arguments[0])?;
        let Object::NewSocket { port } = self.descriptions[id].object else {
            return Err(Stop::Fails(libc::EINVAL));
        };
        self.network.listen(call.machine, port, id);
        self.descriptions[id].object = Object::Listener { machine: call.machine, port };
        Ok(0)
    }

    pub(super) fn accept(&mut self, call: &Call) -> Outcome {
        let [fd, address, len, ..] = call.arguments;
        let Object::Listener { machine, port } = *self.object(call.machine, fd)? else {
            return Err(Stop::Fails(libc::EINVAL));
        };
        let socket = self.network.accept(machine, port).ok_or(Stop::Fails(libc::EAGAIN))?;
        if address != 0 {
            write_address(call.memory, address, len, self.network.address(socket ^ 1));
        }
        self.open_stream(machine, socket)
    }

    pub(super) fn dial(&mut self, call: &Call) -> Outcome {
        let [fd, address, ..] = call.arguments;
        let id = self.find(call.machine, fd)?;
        let description = &mut self.descriptions[id];
        if !matches!(description.object, Object::NewSocket { .. }) || !description.is_nonblocking {
            return Err(Stop::Unsupported);
        }
        let to = read_address(call.memory, address);
        let socket = self.network.connect(call.machine, to, Owner::Process(id), self.now);
        description.object = Object::Stream(socket);
        Err(Stop::Fails(libc::EINPROGRESS))
    }

    pub(super) fn read_socket(&mut self, call: &Call, only_peeks: bool) -> Outcome {
        let [_, address, len, ..] = call.arguments;
        let socket = self.stream(call)?;
        let mut memory = call.memory;
        let received = self.network.receive(socket, memory.bytes_mut(address, len), only_peeks);
        Ok(received.map_err(Stop::Fails)? as u64)
    }

    pub(super) fn shut_down(&mut self, call: &Call) -> Outcome {
        let socket = self.stream(call)?;
        if call.arguments[1] as i32 != libc::SHUT_WR {
            return Err(Stop::Unsupported);
        }
        self.network.shut_down(socket, self.now).map_err(Stop::Fails)?;
        Ok(0)
    }

    pub(super) fn socket_name(&mut self, call: &Call) -> Outcome {
        let [fd, address, len, ..] = call.arguments;
        let name = match *self.object(call.machine, fd)? {
            Object::Stream(socket) => {
                self.network.address(socket ^ usize::from(call.number == libc::SYS_getpeername))
            }
            Object::Listener { port, .. } => SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, port),
            _ => return Err(Stop::Fails(libc::ENOTCONN)),
        };
        write_address(call.memory, address, len, name);
        Ok(0)
    }

    /// Only the time limits of a connection have an effect.
    pub(super) fn set_option(&mut self, call: &Call) -> Outcome {
        let [_, level, name, value, ..] = call.arguments;
        if level as i32 != libc::SOL_TCP || name as i32 == libc::TCP_NODELAY {
            return Ok(0);
        }
        let socket = self.stream(call).map_err(|_| Stop::Unsupported)?;
        let value = u64::from(call.memory.u32(value));
        let network = &mut self.network;
        match name as i32 {
            libc::TCP_USER_TIMEOUT => network.set_user_timeout(socket, value * MILLISECOND),
            libc::TCP_KEEPIDLE => {
                network.keep_alive(socket, self.now, |probes| probes.idle_ns = value * SECOND)
            }
            libc::TCP_KEEPINTVL => {
                network.keep_alive(socket, self.now, |probes| probes.interval_ns = value * SECOND)
            }
            libc::TCP_KEEPCNT => {
                network.keep_alive(socket, self.now, |probes| probes.probes_max = value)
            }
            _ => return Err(Stop::Unsupported),
        }
        Ok(0)
    }

    pub(super) fn option(&mut self, call: &Call) -> Outcome {
        let [_, level, name, value, len, ..] = call.arguments;
        if (level as i32, name as i32) == (libc::SOL_TCP, libc::TCP_INFO) {
            let socket = self.stream(call)?;
            let counters = self.network.counters(socket);
            let mut info = vec![0; BYTES_ACKED];
            info[RETRANSMITS] = counters.retransmits;
            let (heard_at, probes) = self.network.silence_of(socket);
            info[PROBES] = probes as u8;
            let silent_ms = (self.now - heard_at.max(counters.acknowledged_at)) / MILLISECOND;
            info[LAST_ACK_RECV..][..4].copy_from_slice(&(silent_ms as u32).to_ne_bytes());
            info.extend(counters.acknowledged_bytes.to_ne_bytes());
            info.resize(call.memory.u32(len) as usize, 0);
            call.memory.write(value, &info);
            return Ok(0);
        }
        if (level as i32, name as i32) != (libc::SOL_SOCKET, libc::SO_ERROR) {
            return Err(Stop::Unsupported);
        }
        let socket = self.stream(call)?;
        call.memory.set_u32(value, self.network.take_error(socket).unwrap_or(0) as u32);
        Ok(0)
    }

    /// The connection of the call's first argument.
    fn stream(&mut self, call: &Call) -> Result<SocketId, Stop> {
        match self.object(call.machine, call.arguments[0])? {
            Object::Stream(socket) => Ok(*socket),
            _ => Err(Stop::Fails(libc::ENOTCONN)),
        }
    }

    fn open_stream(&mut self, machine: MachineId, socket: SocketId) -> Outcome {
        let fd = self.open(machine, Object::Stream(socket));
        let description = self.find(machine, fd)?;
        self.descriptions[description].is_nonblocking = true;
        self.network.set_owner(socket, description);
        Ok(fd)
    }
}

fn read_address(memory: Memory, address: u64) -> SocketAddrV4 {
    let port = u16::from_be_bytes(memory.array(address + 2));
    SocketAddrV4::new(memory.array::<4>(address + 4).into(), port)
}

fn write_address(memory: Memory, address: u64, len: u64, value: SocketAddrV4) {
    let family = (libc::AF_INET as u16).to_le_bytes();
    let parts = [&family[..], &value.port().to_be_bytes(), &value.ip().octets(), &[0; 8]];
    memory.write(address, &parts.concat());
    memory.set_u32(len, ADDRESS_BYTES);
}
