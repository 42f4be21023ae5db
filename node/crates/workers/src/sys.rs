//! Linux's epoll, eventfd and timerfd. mio would not do: it lets only one thread wait.

use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd, FromRawFd as _, OwnedFd};
use std::time::Duration;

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
        // SAFETY: the call has no pointers, and returns a new descriptor.
        unsafe { owned(libc::epoll_create1(libc::EPOLL_CLOEXEC)) }.map(Epoll)
    }

    /// Reports each change of `fd` once, to one thread, until it is closed.
    pub(crate) fn add(&self, fd: BorrowedFd<'_>, token: u64, writes: bool) -> io::Result<()> {
        let output = if writes { libc::EPOLLOUT } else { 0 };
        let mut event = libc::epoll_event {
            events: (libc::EPOLLET | libc::EPOLLIN | libc::EPOLLRDHUP | output) as u32,
            u64: token,
        };
        let epoll = self.0.as_raw_fd();
        let fd = fd.as_raw_fd();
        // SAFETY: `event` is valid during the call.
        checked(unsafe { libc::epoll_ctl(epoll, libc::EPOLL_CTL_ADD, fd, &mut event) }).map(drop)
    }

    /// Waits for events. There are none if a signal has interrupted the wait.
    pub(crate) fn wait(&self) -> impl Iterator<Item = Event> {
        let mut events = [libc::epoll_event { events: 0, u64: 0 }; EVENTS_MAX];
        // SAFETY: the kernel writes at most `EVENTS_MAX` events.
        let count = unsafe {
            libc::epoll_wait(self.0.as_raw_fd(), events.as_mut_ptr(), EVENTS_MAX as i32, -1)
        };
        let count = usize::try_from(count).unwrap_or(0);
        events.into_iter().take(count).map(|event| {
            let has = |bits: i32| event.events & bits as u32 != 0;
            Event {
                token: event.u64,
                is_readable: has(libc::EPOLLIN),
                is_writable: has(libc::EPOLLOUT),
                has_ended: has(libc::EPOLLRDHUP | libc::EPOLLHUP | libc::EPOLLERR),
            }
        })
    }
}

/// A counter; each write to it is an event.
pub(crate) fn eventfd() -> io::Result<OwnedFd> {
    // SAFETY: the call has no pointers, and returns a new descriptor.
    unsafe { owned(libc::eventfd(0, libc::EFD_CLOEXEC | libc::EFD_NONBLOCK)) }
}

/// A timer on the clock of `Instant`; each expiry is an event.
pub(crate) fn timerfd() -> io::Result<OwnedFd> {
    let flags = libc::TFD_CLOEXEC | libc::TFD_NONBLOCK;
    // SAFETY: the call has no pointers, and returns a new descriptor.
    unsafe { owned(libc::timerfd_create(libc::CLOCK_MONOTONIC, flags)) }
}

/// Lets a timer expire once, after this time.
pub(crate) fn set_timer(timer: BorrowedFd<'_>, after: Duration) {
    // Zero would stop the timer.
    let after = after.max(Duration::from_nanos(1));
    // SAFETY: the struct consists of integers.
    let mut setting: libc::itimerspec = unsafe { std::mem::zeroed() };
    setting.it_value.tv_sec = i32::try_from(after.as_secs()).unwrap_or(i32::MAX).into();
    setting.it_value.tv_nsec = (after.subsec_nanos() as i32).into();
    // SAFETY: `setting` is valid during the call, and the previous setting is not requested.
    let result =
        unsafe { libc::timerfd_settime(timer.as_raw_fd(), 0, &setting, std::ptr::null_mut()) };
    checked(result).expect("the timer and the time are valid");
}

/// Reads from a socket into a buffer, which need not be initialised.
pub(crate) fn receive(socket: &socket2::Socket, buffer: &mut ReadBuf<'_>) -> io::Result<()> {
    // SAFETY: the kernel only writes initialised bytes.
    let count = socket.recv(unsafe { buffer.unfilled_mut() })?;
    // SAFETY: it has written this many.
    unsafe { buffer.assume_init(count) };
    buffer.advance(count);
    Ok(())
}

fn checked(result: i32) -> io::Result<i32> {
    match result {
        -1 => Err(io::Error::last_os_error()),
        result => Ok(result),
    }
}

/// # Safety
/// `result` is -1, or a descriptor without an owner.
unsafe fn owned(result: i32) -> io::Result<OwnedFd> {
    // SAFETY: see above.
    checked(result).map(|fd| unsafe { OwnedFd::from_raw_fd(fd) })
}
