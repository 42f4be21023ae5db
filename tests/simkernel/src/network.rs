//! TCP between the machines. A connection delivers its bytes in order or not at all; a packet that a
//! link drops is sent again after a growing pause, and holds up those behind it.
//!
//! ```text
//!   send ──▶ outgoing ── link ──▶ inbox of the other socket ──▶ receive
//!            └───────── together at most the window ─────────┘
//! ```
//!
//! Congestion control and the limit of a backlog are not simulated.

mod keepalive;
mod transmission;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::Read as _;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::task::Waker;

use libc::{EPOLLERR, EPOLLHUP, EPOLLIN, EPOLLOUT, EPOLLRDHUP};
use platform::{Rng as _, SeededRng};

use crate::MICROSECOND;
use crate::ids::{DescriptionId, MachineId};

/// A connection has one of these windows.
const WINDOW_BYTES: [usize; 3] = [16 << 10, 128 << 10, 1 << 20];

/// One end of a connection. The other one has the number that differs in the last bit.
pub type SocketId = usize;

/// One direction between two machines.
#[derive(Debug, Clone, Copy)]
pub struct Link {
    /// A packet takes between half of this and this.
    pub delay_ns: u64,
    /// It drops one in this many packets: 0 for none, 1 for all.
    pub packets_per_loss: u64,
    /// After one in this many packets, the connection is reset; 0 for never.
    pub packets_per_reset: u64,
    /// It drops the packets that are larger, as with a wrong MTU.
    pub packet_bytes_max: usize,
    /// A firewall drops all packets of the connections that were opened in this direction.
    pub blocks_dialling: bool,
}

pub(crate) struct Network {
    /// What the kernel has to do next.
    pub signals: VecDeque<Signal>,
    rng: SeededRng,
    sockets: Vec<Socket>,
    listeners: BTreeMap<(MachineId, u16), Listener>,
    links: BTreeMap<(MachineId, MachineId), Link>,
    switched_on: BTreeSet<MachineId>,
}

pub(crate) enum Signal {
    Transmit { socket: SocketId, at: u64 },
    Probe { socket: SocketId, at: u64 },
    Changed { description: DescriptionId, events: i32 },
    Wake(Waker),
}

pub(crate) enum Owner {
    Process(DescriptionId),
    Host(Waker),
    /// The first packet has not arrived yet.
    Unborn,
    Backlog,
    /// It was closed, or its machine has lost power. A packet for it is answered with a reset.
    Nobody,
}

struct Listener {
    description: DescriptionId,
    backlog: VecDeque<SocketId>,
}

struct Socket {
    owner: Owner,
    machine: MachineId,
    address: SocketAddrV4,
    window_bytes: usize,
    /// With their times of arrival.
    outgoing: VecDeque<(u64, Packet)>,
    outgoing_bytes: usize,
    inbox: VecDeque<u8>,
    /// The error of the next call.
    error: Option<i32>,
    is_connected: bool,
    is_reset: bool,
    is_silenced: bool,
    has_sent_end: bool,
    has_received_end: bool,
    waits_for_room: bool,
    retries: transmission::Retries,
    keepalive: keepalive::KeepAlive,
}

enum Packet {
    Open,
    Accept,
    Data(Vec<u8>),
    End,
    Reset,
}

impl Default for Link {
    fn default() -> Link {
        Link {
            delay_ns: 400 * MICROSECOND,
            packets_per_loss: 0,
            packets_per_reset: 0,
            packet_bytes_max: usize::MAX,
            blocks_dialling: false,
        }
    }
}

impl Network {
    pub(crate) fn new(rng: SeededRng) -> Network {
        Network {
            signals: VecDeque::new(),
            rng,
            sockets: Vec::new(),
            listeners: BTreeMap::new(),
            links: BTreeMap::new(),
            switched_on: BTreeSet::new(),
        }
    }

    pub(crate) fn link(&mut self, from: MachineId, to: MachineId) -> &mut Link {
        self.links.entry((from, to)).or_default()
    }

    pub(crate) fn silence(&mut self, first: MachineId, second: MachineId) {
        for ends in self.sockets.chunks_mut(2) {
            if [[first, second], [second, first]].contains(&[ends[0].machine, ends[1].machine]) {
                ends[0].is_silenced = true;
                ends[1].is_silenced = true;
            }
        }
    }

    pub(crate) fn switch_on(&mut self, machine: MachineId) {
        self.switched_on.insert(machine);
    }

    pub(crate) fn switch_off(&mut self, machine: MachineId) {
        self.switched_on.remove(&machine);
        self.listeners.retain(|(of, _), _| *of != machine);
        for socket in self.sockets.iter_mut().filter(|socket| socket.machine == machine) {
            if !matches!(socket.owner, Owner::Unborn) {
                socket.owner = Owner::Nobody;
                socket.drop_outgoing();
            }
        }
    }

    pub(crate) fn listen(&mut self, machine: MachineId, port: u16, description: DescriptionId) {
        self.listeners.insert((machine, port), Listener { description, backlog: VecDeque::new() });
    }

    pub(crate) fn has_backlog(&self, machine: MachineId, port: u16) -> bool {
        self.listeners.get(&(machine, port)).is_some_and(|listener| !listener.backlog.is_empty())
    }

    pub(crate) fn accept(&mut self, machine: MachineId, port: u16) -> Option<SocketId> {
        self.listeners.get_mut(&(machine, port))?.backlog.pop_front()
    }

    pub(crate) fn close_listener(&mut self, machine: MachineId, port: u16, now: u64) {
        let listener = self.listeners.remove(&(machine, port));
        for socket in listener.into_iter().flat_map(|listener| listener.backlog) {
            self.sockets[socket].owner = Owner::Nobody;
            self.reset(socket, now);
        }
    }

    pub(crate) fn set_owner(&mut self, socket: SocketId, description: DescriptionId) {
        self.sockets[socket].owner = Owner::Process(description);
    }

    pub(crate) fn connect(
        &mut self,
        from: MachineId,
        to: SocketAddrV4,
        owner: Owner,
        now: u64,
    ) -> SocketId {
        let socket = self.add_sockets(from, to);
        self.sockets[socket].owner = owner;
        self.queue(socket, Packet::Open, now);
        socket
    }

    /// Two connected sockets on one machine.
    pub(crate) fn pair(&mut self, machine: MachineId) -> [SocketId; 2] {
        let first = self.add_sockets(machine, SocketAddrV4::new(address_of(machine), 0));
        self.sockets[first].is_connected = true;
        self.sockets[first ^ 1].is_connected = true;
        [first, first ^ 1]
    }

    pub(crate) fn address(&self, socket: SocketId) -> SocketAddrV4 {
        self.sockets[socket].address
    }

    pub(crate) fn readable_bytes(&self, socket: SocketId) -> usize {
        self.sockets[socket].inbox.len()
    }

    pub(crate) fn take_error(&mut self, socket: SocketId) -> Option<i32> {
        self.sockets[socket].error.take()
    }

    /// `TCP_USER_TIMEOUT`; 0 is the default.
    pub(crate) fn set_user_timeout(&mut self, socket: SocketId, ns: u64) {
        self.sockets[socket].retries.user_timeout_ns = ns;
    }

    pub(crate) fn send(&mut self, id: SocketId, bytes: &[u8], now: u64) -> Result<usize, i32> {
        let room = self.room(id);
        let socket = &mut self.sockets[id];
        if socket.is_reset || socket.has_sent_end {
            return Err(socket.error.take().unwrap_or(libc::EPIPE));
        }
        socket.waits_for_room |= room < bytes.len();
        if room == 0 {
            return Err(libc::EAGAIN);
        }
        let len = bytes.len().min(room);
        socket.outgoing_bytes += len;
        // The receiver may find any part of a write.
        let split = if self.rng.one_in(16) { self.rng.below(len as u64) as usize } else { 0 };
        for part in [&bytes[..split], &bytes[split..len]] {
            if !part.is_empty() {
                self.queue(id, Packet::Data(part.to_vec()), now);
            }
        }
        Ok(len)
    }

    pub(crate) fn receive(
        &mut self,
        id: SocketId,
        buffer: &mut [u8],
        only_peeks: bool,
    ) -> Result<usize, i32> {
        let socket = &mut self.sockets[id];
        if socket.inbox.is_empty() {
            return match socket.error.take() {
                Some(error) => Err(error),
                None if socket.has_received_end || socket.is_reset => Ok(0),
                None => Err(libc::EAGAIN),
            };
        }
        // All that fits: after a short read, callers wait for the next event.
        let (front, back) = socket.inbox.as_slices();
        let len = buffer.len().min(socket.inbox.len());
        front.chain(back).read_exact(&mut buffer[..len]).expect("it has this many bytes");
        if only_peeks {
            return Ok(len);
        }
        socket.inbox.drain(..len);
        if std::mem::take(&mut self.sockets[id ^ 1].waits_for_room) {
            self.notify(id ^ 1, EPOLLOUT);
        }
        Ok(len)
    }

    pub(crate) fn shut_down(&mut self, id: SocketId, now: u64) -> Result<(), i32> {
        let socket = &mut self.sockets[id];
        if socket.is_reset {
            return Err(libc::ENOTCONN);
        }
        if !std::mem::replace(&mut socket.has_sent_end, true) {
            self.queue(id, Packet::End, now);
        }
        Ok(())
    }

    pub(crate) fn close(&mut self, id: SocketId, now: u64) {
        let socket = &mut self.sockets[id];
        if matches!(std::mem::replace(&mut socket.owner, Owner::Nobody), Owner::Nobody) {
            return;
        }
        // As in Linux, unread bytes turn the end into a reset.
        if !std::mem::take(&mut socket.inbox).is_empty() {
            self.reset(id, now);
        } else if socket.is_connected {
            // It fails only if the connection has ended already.
            let _ = self.shut_down(id, now);
        } else {
            socket.drop_outgoing();
        }
    }

    pub(crate) fn readiness(&self, id: SocketId) -> i32 {
        let socket = &self.sockets[id];
        let conditions = [
            (!socket.inbox.is_empty(), EPOLLIN),
            (self.room(id) > 0, EPOLLOUT),
            (socket.has_received_end, EPOLLIN | EPOLLRDHUP),
            (socket.has_received_end && socket.has_sent_end, EPOLLHUP),
            (socket.is_reset, EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLHUP),
            (socket.error.is_some(), EPOLLERR),
        ];
        conditions.into_iter().filter(|(holds, _)| *holds).fold(0, |all, (_, events)| all | events)
    }

    fn room(&self, id: SocketId) -> usize {
        let socket = &self.sockets[id];
        let used = socket.outgoing_bytes + self.sockets[id ^ 1].inbox.len();
        if socket.is_connected { socket.window_bytes.saturating_sub(used) } else { 0 }
    }

    fn notify(&mut self, socket: SocketId, events: i32) {
        self.signals.push_back(match &self.sockets[socket].owner {
            Owner::Process(description) => Signal::Changed { description: *description, events },
            Owner::Host(waker) => Signal::Wake(waker.clone()),
            Owner::Unborn | Owner::Backlog | Owner::Nobody => return,
        });
    }

    /// Returns the end that dials, which has an even number.
    fn add_sockets(&mut self, from: MachineId, to: SocketAddrV4) -> SocketId {
        let first = self.sockets.len();
        let window_bytes = WINDOW_BYTES[self.rng.below(WINDOW_BYTES.len() as u64) as usize];
        let source = SocketAddrV4::new(address_of(from), 32_768 + (first / 2 % 28_000) as u16);
        self.sockets.extend([source, to].map(|address| Socket {
            owner: Owner::Unborn,
            machine: address.ip().octets()[3].into(),
            address,
            window_bytes,
            outgoing: VecDeque::new(),
            outgoing_bytes: 0,
            inbox: VecDeque::new(),
            error: None,
            is_connected: false,
            is_reset: false,
            is_silenced: false,
            has_sent_end: false,
            has_received_end: false,
            waits_for_room: false,
            retries: transmission::Retries::default(),
            keepalive: keepalive::KeepAlive::default(),
        }));
        first
    }
}

impl Socket {
    fn drop_outgoing(&mut self) {
        self.outgoing = VecDeque::new();
        self.outgoing_bytes = 0;
    }
}

fn address_of(machine: MachineId) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, machine as u8)
}
