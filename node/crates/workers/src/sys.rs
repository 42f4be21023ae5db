//! Linux's epoll, eventfd and timerfd. mio would not do: it lets only one thread wait.

use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::time::Duration;

use rustix::event::EventfdFlags;
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};
use tokio::io::ReadBuf;

/// Events that one thread takes at once.
const EVENTS_MAX: usize = 16;

/// A change of a file descriptor.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Event {
    pub token: u64,
    pub is_readable: bool,
    pub is_writable: bool,
    /// The other side has closed the connection, or it has failed.
    pub has_ended: bool,
}

/// An epoll instance, on which several threads may wait.
#[derive(Debug)]
pub(crate) struct Epoll(OwnedFd);

impl Epoll {
    pub(crate) fn new() -> io::Result<Epoll> {
        Ok(Epoll(epoll::create(epoll::CreateFlags::CLOEXEC)?))
    }

    /// Reports each change of `fd` once, to one thread, until it is closed.
    pub(crate) fn add(&self, fd: BorrowedFd<'_>, token: u64, writes: bool) -> io::Result<()> {
        let mut flags = EventFlags::ET | EventFlags::IN | EventFlags::RDHUP;
        flags.set(EventFlags::OUT, writes);
        Ok(epoll::add(&self.0, fd, EventData::new_u64(token), flags)?)
    }

    /// Waits for events. There are none if a signal has interrupted the wait.
    pub(crate) fn wait(&self) -> impl Iterator<Item = Event> {
        let none = epoll::Event { flags: EventFlags::empty(), data: EventData::new_u64(0) };
        let mut events = [none; EVENTS_MAX];
        let count = epoll::wait(&self.0, &mut events, None).unwrap_or(0);
        events.into_iter().take(count).map(|epoll::Event { flags, data }| Event {
            token: data.u64(),
            is_readable: flags.contains(EventFlags::IN),
            is_writable: flags.contains(EventFlags::OUT),
            has_ended: flags.intersects(EventFlags::RDHUP | EventFlags::HUP | EventFlags::ERR),
        })
    }
}

/// A counter; each write to it is an event.
pub(crate) fn eventfd() -> io::Result<OwnedFd> {
    Ok(rustix::event::eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?)
}

/// A timer on the clock of `Instant`; each expiry is an event.
pub(crate) fn timerfd() -> io::Result<OwnedFd> {
    let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
    Ok(rustix::time::timerfd_create(TimerfdClockId::Monotonic, flags)?)
}

/// Lets a timer expire once, after this time.
pub(crate) fn set_timer(timer: BorrowedFd<'_>, after: Duration) {
    // Zero would stop the timer.
    let after = after.max(Duration::from_nanos(1));
    let it_value = Timespec {
        tv_sec: i32::try_from(after.as_secs()).unwrap_or(i32::MAX).into(),
        tv_nsec: after.subsec_nanos().into(),
    };
    let setting = Itimerspec { it_interval: Timespec::default(), it_value };
    rustix::time::timerfd_settime(timer, TimerfdTimerFlags::empty(), &setting)
        .expect("the timer and the time are valid");
}

/// Reads from a socket into a buffer, which need not be initialised.
#[expect(unsafe_code, reason = "the safe methods of `ReadBuf` first fill it with zeros")]
pub(crate) fn receive(socket: &socket2::Socket, buffer: &mut ReadBuf<'_>) -> io::Result<()> {
    // SAFETY: the kernel only writes initialised bytes.
    let count = socket.recv(unsafe { buffer.unfilled_mut() })?;
    // SAFETY: it has written this many.
    unsafe { buffer.assume_init(count) };
    buffer.advance(count);
    Ok(())
}
