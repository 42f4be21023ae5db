//! A model of Linux's edge-triggered epoll, with eventfd, timerfd and stream sockets.
//!
//! It follows `fs/eventpoll.c`, and `tests/linux.rs` compares it with the running kernel:
//!
//! - A change of a file puts it on the ready list, unless it is there: changes merge.
//! - A wait takes files from the list, and reports their state at that time. A file that is not
//!   ready any more is dropped without an event.
//! - Any thread that waits may get an event, also one that arrives after the change.
//! - A socket reports room only after a write has failed for lack of it.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::task::Waker;

use rustix::event::epoll::{Event, EventData, EventFlags};
use rustix::io::{Errno, Result};

use crate::clock::{self, Instant};

thread_local! {
    static KERNEL: RefCell<Kernel> = RefCell::default();
}

/// Calls the kernel of this scenario. `call` must not make a step.
pub(crate) fn with<T>(call: impl FnOnce(&mut Kernel) -> T) -> T {
    KERNEL.with_borrow_mut(call)
}

/// A file descriptor. Numbers are not used twice.
pub(crate) type Fd = usize;

#[derive(Default)]
pub(crate) struct Kernel {
    pub files: BTreeMap<Fd, File>,
    /// The threads that are in `epoll_wait`.
    pub waiting_threads: usize,
    next_fd: Fd,
    watches: BTreeMap<Fd, Watch>,
}

pub(crate) enum File {
    Epoll(Epoll),
    Counter { is_written: bool },
    Timer { set_to: Option<Instant>, has_expired: bool },
    Socket(Socket),
}

#[derive(Default)]
pub(crate) struct Epoll {
    ready: VecDeque<Fd>,
    waiters: Vec<Waker>,
}

/// The registration of a file with an epoll instance.
#[derive(Clone, Copy)]
struct Watch {
    epoll: Fd,
    data: EventData,
    flags: EventFlags,
}

#[derive(Default)]
pub(crate) struct Socket {
    /// `None` after the peer was closed.
    peer: Option<Fd>,
    input: VecDeque<u8>,
    /// The peer has shut down its output, or was closed.
    has_ended: bool,
    /// The bytes that the input of the peer can still take.
    room: usize,
    /// A write has failed since room was last reported: `SOCK_NOSPACE`.
    wants_room: bool,
}

impl Kernel {
    pub(crate) fn open(&mut self, file: File) -> Fd {
        self.next_fd += 1;
        self.files.insert(self.next_fd, file);
        self.next_fd
    }

    pub(crate) fn open_sockets(&mut self, room: usize) -> [Fd; 2] {
        let first = self.open(File::Socket(Socket { room, ..Socket::default() }));
        let second = Socket { peer: Some(first), room, ..Socket::default() };
        let second = self.open(File::Socket(second));
        self.socket(first).peer = Some(second);
        [first, second]
    }

    pub(crate) fn close(&mut self, fd: Fd) {
        self.watches.remove(&fd);
        if let Some(File::Socket(Socket { peer: Some(peer), .. })) = self.files.remove(&fd) {
            self.socket(peer).peer = None;
            self.end_input(peer);
        }
    }

    /// `EPOLL_CTL_ADD`. A file that is ready counts as changed.
    pub(crate) fn watch(&mut self, epoll: Fd, fd: Fd, data: EventData, flags: EventFlags) {
        assert!(flags.contains(EventFlags::ET), "only edge-triggered files are modelled");
        let flags = flags | EventFlags::HUP;
        let before = self.watches.insert(fd, Watch { epoll, data, flags });
        assert!(before.is_none(), "only one registration of a file is modelled");
        self.changed(fd, self.state(fd));
    }

    /// Fills `events` from the ready list, and returns their number. If there are none, `waker` is
    /// woken at the next change.
    pub(crate) fn take_events(&mut self, epoll: Fd, events: &mut [Event], waker: &Waker) -> usize {
        let mut count = 0;
        while count < events.len()
            && let Some(fd) = self.epoll(epoll).ready.pop_front()
        {
            let Some(watch) = self.watches.get(&fd) else { continue };
            let flags = self.state(fd) & watch.flags;
            if !flags.is_empty() {
                events[count] = Event { flags, data: watch.data };
                count += 1;
            }
        }
        if count == 0 {
            self.epoll(epoll).waiters.push(waker.clone());
        }
        count
    }

    /// Each write is a change, whatever the value of the counter is.
    pub(crate) fn write_counter(&mut self, fd: Fd) {
        let Some(File::Counter { is_written }) = self.files.get_mut(&fd) else {
            panic!("{fd} is not an eventfd");
        };
        *is_written = true;
        self.changed(fd, EventFlags::IN);
    }

    /// A new setting discards an earlier expiry, and so its event if no thread has taken it.
    pub(crate) fn set_timer(&mut self, fd: Fd, to: Option<Instant>) {
        let Some(timer @ File::Timer { .. }) = self.files.get_mut(&fd) else {
            panic!("{fd} is not a timerfd");
        };
        *timer = File::Timer { set_to: to, has_expired: false };
    }

    /// To be called after the clock has moved.
    pub(crate) fn expire_timers(&mut self) {
        let mut expired = Vec::new();
        for (fd, file) in &mut self.files {
            if let File::Timer { set_to, has_expired } = file
                && set_to.take_if(|at| *at <= clock::now()).is_some()
            {
                *has_expired = true;
                expired.push(*fd);
            }
        }
        expired.into_iter().for_each(|fd| self.changed(fd, EventFlags::IN));
    }

    pub(crate) fn send(&mut self, fd: Fd, bytes: &[u8]) -> Result<usize> {
        let socket = self.socket(fd);
        let peer = socket.peer.ok_or(Errno::PIPE)?;
        if socket.room == 0 {
            socket.wants_room = true;
            return Err(Errno::WOULDBLOCK);
        }
        let count = bytes.len().min(socket.room);
        socket.room -= count;
        self.socket(peer).input.extend(&bytes[..count]);
        self.changed(peer, EventFlags::IN);
        Ok(count)
    }

    pub(crate) fn receive(&mut self, fd: Fd, count_max: usize) -> Result<Vec<u8>> {
        let socket = self.socket(fd);
        if socket.input.is_empty() {
            return if socket.has_ended { Ok(Vec::new()) } else { Err(Errno::WOULDBLOCK) };
        }
        let count = count_max.min(socket.input.len());
        let bytes = socket.input.drain(..count).collect();
        if let Some(peer) = socket.peer {
            self.socket(peer).room += count;
            if std::mem::take(&mut self.socket(peer).wants_room) {
                self.changed(peer, EventFlags::OUT);
            }
        }
        Ok(bytes)
    }

    pub(crate) fn shut_down_output(&mut self, fd: Fd) {
        if let Some(peer) = self.socket(fd).peer {
            self.end_input(peer);
        }
    }

    fn end_input(&mut self, fd: Fd) {
        self.socket(fd).has_ended = true;
        self.changed(fd, EventFlags::all());
    }

    /// `ep_poll_callback`. Linux wakes one waiter; here all compete, and the others sleep again.
    fn changed(&mut self, fd: Fd, flags: EventFlags) {
        let Some(watch) = self.watches.get(&fd).copied() else { return };
        if watch.flags.intersects(flags)
            && let Some(File::Epoll(epoll)) = self.files.get_mut(&watch.epoll)
            && !epoll.ready.contains(&fd)
        {
            epoll.ready.push_back(fd);
            epoll.waiters.drain(..).for_each(Waker::wake);
        }
    }

    /// What `poll` returns for the file now.
    fn state(&self, fd: Fd) -> EventFlags {
        let mut flags = EventFlags::empty();
        match &self.files[&fd] {
            File::Epoll(_) => panic!("an epoll instance within another one is not modelled"),
            File::Counter { is_written } => {
                flags.set(EventFlags::IN, *is_written);
                flags.insert(EventFlags::OUT);
            }
            File::Timer { has_expired, .. } => flags.set(EventFlags::IN, *has_expired),
            File::Socket(socket) => {
                flags.set(EventFlags::IN, socket.has_ended || !socket.input.is_empty());
                flags.set(EventFlags::OUT, socket.room > 0 || socket.peer.is_none());
                flags.set(EventFlags::RDHUP, socket.has_ended);
                flags.set(EventFlags::HUP, socket.peer.is_none());
            }
        }
        flags
    }

    fn epoll(&mut self, fd: Fd) -> &mut Epoll {
        match self.files.get_mut(&fd) {
            Some(File::Epoll(epoll)) => epoll,
            _ => panic!("{fd} is not an epoll instance"),
        }
    }

    fn socket(&mut self, fd: Fd) -> &mut Socket {
        match self.files.get_mut(&fd) {
            Some(File::Socket(socket)) => socket,
            _ => panic!("{fd} is not a socket"),
        }
    }
}
