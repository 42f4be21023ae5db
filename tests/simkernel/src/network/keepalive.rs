//! Probes idle connections, which is how a socket learns that the other end is gone.

use super::{Network, Owner, Signal, SocketId};
use crate::SECOND;

/// The options of a socket, with the defaults of Linux, and the state of its probes.
pub(crate) struct KeepAlive {
    pub idle_ns: u64,
    pub interval_ns: u64,
    pub probes_max: u64,
    /// When a packet has last arrived.
    pub(super) heard_at: u64,
    unanswered: u64,
    /// The time of the event that counts; any other is outdated.
    next_at: Option<u64>,
}

impl Default for KeepAlive {
    fn default() -> KeepAlive {
        KeepAlive {
            idle_ns: 7200 * SECOND,
            interval_ns: 75 * SECOND,
            probes_max: 9,
            heard_at: 0,
            unanswered: 0,
            next_at: None,
        }
    }
}

impl Network {
    /// Changes the options of a socket, and begins to probe.
    pub(crate) fn keep_alive(&mut self, id: SocketId, now: u64, set: impl FnOnce(&mut KeepAlive)) {
        let keepalive = &mut self.sockets[id].keepalive;
        let idle_before = keepalive.idle_ns;
        set(keepalive);
        keepalive.heard_at = now;
        if keepalive.idle_ns != idle_before {
            let at = now + keepalive.idle_ns;
            self.probe_at(id, at);
        }
    }

    /// When a socket has last received something, and the number of its unanswered probes.
    pub(crate) fn silence_of(&self, id: SocketId) -> (u64, u64) {
        let keepalive = &self.sockets[id].keepalive;
        (keepalive.heard_at, keepalive.unanswered)
    }

    /// Sends a probe if one is due.
    pub(crate) fn probe(&mut self, id: SocketId, now: u64) {
        let socket = &mut self.sockets[id];
        let has_ended = socket.is_reset || matches!(socket.owner, Owner::Nobody);
        if socket.keepalive.next_at.take_if(|at| *at == now).is_none() || has_ended {
            return;
        }
        let KeepAlive { idle_ns, interval_ns, probes_max, heard_at, .. } = socket.keepalive;
        // Packets that are sent again have time limits of their own.
        let idle_since = if socket.outgoing.is_empty() { heard_at } else { now };
        if now < idle_since + idle_ns {
            socket.keepalive.unanswered = 0;
            return self.probe_at(id, idle_since + idle_ns);
        }
        let user_timeout_ns = socket.retries.user_timeout_ns;
        let unanswered = socket.keepalive.unanswered;
        let gives_up = match user_timeout_ns {
            0 => unanswered >= probes_max,
            ns => unanswered > 0 && now >= heard_at + ns,
        };
        if gives_up {
            return self.fail(id, libc::ETIMEDOUT);
        }
        if !self.passes(id) || !self.passes(id ^ 1) {
            self.sockets[id].keepalive.unanswered += 1;
            return self.probe_at(id, now + interval_ns);
        }
        let other = &self.sockets[id ^ 1];
        if other.is_reset || (matches!(other.owner, Owner::Nobody) && other.outgoing.is_empty()) {
            return self.fail(id, libc::ECONNRESET);
        }
        self.sockets[id].keepalive.heard_at = now;
        self.sockets[id].keepalive.unanswered = 0;
        self.probe_at(id, now + idle_ns);
    }

    fn probe_at(&mut self, socket: SocketId, at: u64) {
        self.sockets[socket].keepalive.next_at = Some(at);
        self.signals.push_back(Signal::Probe { socket, at });
    }
}
