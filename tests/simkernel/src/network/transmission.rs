//! Carries packets over the links, with the pauses and time limits of Linux.

use libc::{EPOLLERR, EPOLLHUP, EPOLLIN, EPOLLOUT, EPOLLRDHUP};
use platform::Rng as _;

use super::{Network, Owner, Packet, Signal, SocketId};
use crate::{MILLISECOND, SECOND};

/// The first pause before a packet is sent again. Each further one is twice as long.
const PAUSE_NS: u64 = 200 * MILLISECOND;
const OPEN_PAUSE_NS: u64 = SECOND;
const PAUSE_NS_MAX: u64 = 120 * SECOND;

/// A connection fails after this time without progress, unless it has a limit of its own.
const TIMEOUT_NS: u64 = 925 * SECOND;
const OPEN_TIMEOUT_NS: u64 = 127 * SECOND;

/// Packets that arrive although the way back drops their acknowledgements.
const UNACKNOWLEDGED_MAX: u32 = 10;

/// The attempts of a socket to deliver its first packet.
#[derive(Default)]
pub(super) struct Retries {
    pub user_timeout_ns: u64,
    /// The time of the event that counts; any other is outdated.
    next_at: Option<u64>,
    failing_since: Option<u64>,
    unacknowledged: u32,
    counters: Counters,
}

/// The part of `TCP_INFO` that shows whether a connection moves.
#[derive(Clone, Copy, Default)]
pub(crate) struct Counters {
    pub acknowledged_bytes: u64,
    pub acknowledged_at: u64,
    /// Failed attempts since a packet has last arrived.
    pub retransmits: u8,
}

impl Network {
    pub(crate) fn counters(&self, id: SocketId) -> Counters {
        self.sockets[id].retries.counters
    }

    /// Delivers the packets of a socket that are due.
    pub(crate) fn transmit(&mut self, id: SocketId, now: u64) {
        if self.sockets[id].retries.next_at.take_if(|at| *at == now).is_none() {
            return;
        }
        while let Some((arrives_at, _)) = self.sockets[id].outgoing.front() {
            if *arrives_at > now {
                return self.transmit_at(id, *arrives_at);
            }
            if !self.passes(id) {
                return self.retry(id, now);
            }
            let socket = &mut self.sockets[id];
            socket.retries.failing_since = None;
            socket.retries.counters.retransmits = 0;
            let (_, packet) = socket.outgoing.pop_front().expect("it has just passed");
            let is_data = matches!(packet, Packet::Data(_));
            self.deliver(id ^ 1, packet, now);
            let link = *self.link(self.sockets[id].machine, self.sockets[id ^ 1].machine);
            if is_data && link.packets_per_reset != 0 && self.rng.one_in(link.packets_per_reset) {
                self.fail(id, libc::ECONNRESET);
                // Otherwise the receiver learns it only when it answers.
                if self.rng.one_in(2) {
                    self.fail(id ^ 1, libc::ECONNRESET);
                }
            }
        }
    }

    pub(super) fn queue(&mut self, id: SocketId, packet: Packet, now: u64) {
        let delay_ns = self.link(self.sockets[id].machine, self.sockets[id ^ 1].machine).delay_ns;
        let arrives_at = now + delay_ns - self.rng.below(delay_ns / 2);
        let outgoing = &mut self.sockets[id].outgoing;
        outgoing.push_back((arrives_at, packet));
        if outgoing.len() == 1 {
            self.transmit_at(id, arrives_at);
        }
    }

    /// Sends a reset instead of anything else.
    pub(super) fn reset(&mut self, id: SocketId, now: u64) {
        self.sockets[id].drop_outgoing();
        self.queue(id, Packet::Reset, now);
    }

    fn transmit_at(&mut self, socket: SocketId, at: u64) {
        self.sockets[socket].retries.next_at = Some(at);
        self.signals.push_back(Signal::Transmit { socket, at });
    }

    /// Whether the first packet of a socket arrives, or a probe if it has none.
    pub(super) fn passes(&mut self, id: SocketId) -> bool {
        let from = self.sockets[id].machine;
        let to = self.sockets[id ^ 1].machine;
        let link = *self.link(from, to);
        let back = *self.link(to, from);
        let dialled = if id.is_multiple_of(2) { link } else { back };
        let socket = &mut self.sockets[id];
        let bytes = match socket.outgoing.front() {
            Some((_, Packet::Data(bytes))) => bytes.len(),
            _ => 0,
        };
        let retries = &mut socket.retries;
        if back.packets_per_loss != 1 {
            retries.unacknowledged = 0;
        }
        let is_dropped = socket.is_silenced
            || dialled.blocks_dialling
            || bytes > link.packet_bytes_max
            || retries.unacknowledged == UNACKNOWLEDGED_MAX
            || !self.switched_on.contains(&to)
            || (link.packets_per_loss != 0 && self.rng.one_in(link.packets_per_loss));
        retries.unacknowledged += u32::from(!is_dropped);
        !is_dropped
    }

    fn retry(&mut self, id: SocketId, now: u64) {
        let socket = &mut self.sockets[id];
        let (pause_ns, timeout_ns) = match socket.outgoing.front() {
            // A reset is sent once.
            Some((_, Packet::Reset)) => return socket.drop_outgoing(),
            Some((_, Packet::Open | Packet::Accept)) => (OPEN_PAUSE_NS, OPEN_TIMEOUT_NS),
            _ => (PAUSE_NS, TIMEOUT_NS),
        };
        let retries = &mut socket.retries;
        retries.counters.retransmits = retries.counters.retransmits.saturating_add(1);
        let since = *retries.failing_since.get_or_insert(now);
        let own_ns = retries.user_timeout_ns;
        let deadline = since + if own_ns == 0 { timeout_ns } else { own_ns };
        if now >= deadline {
            return self.fail(id, libc::ETIMEDOUT);
        }
        let pause_ns = (now - since + pause_ns).min(PAUSE_NS_MAX);
        self.transmit_at(id, deadline.min(now + pause_ns));
    }

    /// A packet arrives at a socket.
    fn deliver(&mut self, id: SocketId, packet: Packet, now: u64) {
        if let Packet::Data(bytes) = &packet {
            let sender = &mut self.sockets[id ^ 1];
            sender.outgoing_bytes -= bytes.len();
            sender.retries.counters.acknowledged_bytes += bytes.len() as u64;
            sender.retries.counters.acknowledged_at = now;
        }
        let socket = &mut self.sockets[id];
        socket.keepalive.heard_at = now;
        let is_gone = socket.is_reset || matches!(socket.owner, Owner::Nobody);
        match packet {
            Packet::Open => self.on_open(id, now),
            Packet::Reset if is_gone => socket.drop_outgoing(),
            Packet::Reset if socket.is_connected => self.fail(id, libc::ECONNRESET),
            Packet::Reset => self.fail(id, libc::ECONNREFUSED),
            Packet::End if is_gone && socket.has_sent_end => {}
            _ if is_gone => self.reset(id, now),
            Packet::Accept => {
                socket.is_connected = true;
                self.notify(id, EPOLLOUT);
            }
            Packet::Data(bytes) => {
                socket.inbox.extend(&bytes);
                self.notify(id, EPOLLIN);
            }
            Packet::End => {
                socket.has_received_end = true;
                self.notify(id, EPOLLIN | EPOLLRDHUP);
            }
        }
    }

    fn on_open(&mut self, id: SocketId, now: u64) {
        let socket = &mut self.sockets[id];
        let Some(listener) = self.listeners.get_mut(&(socket.machine, socket.address.port()))
        else {
            socket.owner = Owner::Nobody;
            return self.reset(id, now);
        };
        socket.owner = Owner::Backlog;
        socket.is_connected = true;
        listener.backlog.push_back(id);
        let description = listener.description;
        self.signals.push_back(Signal::Changed { description, events: EPOLLIN });
        self.queue(id, Packet::Accept, now);
    }

    pub(super) fn fail(&mut self, id: SocketId, error: i32) {
        let socket = &mut self.sockets[id];
        socket.is_reset = true;
        socket.error = Some(error);
        socket.drop_outgoing();
        self.notify(id, EPOLLIN | EPOLLOUT | EPOLLERR | EPOLLHUP);
    }
}
