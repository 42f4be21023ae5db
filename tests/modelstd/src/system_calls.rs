//! The system calls of rustix, socket2 and `std` that `workers` makes. Each is one step of
//! [`kernel`].

use std::io;
use std::marker::PhantomData;
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::time::Duration;

use rustix::event::EventfdFlags;
use rustix::event::epoll::{CreateFlags, Event, EventData, EventFlags};
use rustix::io::{Errno, Result};
use rustix::net::SendFlags;
use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};

use crate::clock;
use crate::kernel::{self, Fd};
use crate::steps::{choose, step, trace, wait_until};

/// A signal interrupts one in this many waits for events.
const INTERRUPTED_ONE_IN: usize = 16;

/// `std::os::fd::OwnedFd`
#[derive(Debug)]
pub struct OwnedFd(Fd);

impl Drop for OwnedFd {
    fn drop(&mut self) {
        step("close");
        kernel::with(|kernel| kernel.close(self.0));
    }
}

/// `std::os::fd::BorrowedFd`
#[derive(Clone, Copy, Debug)]
pub struct BorrowedFd<'a>(Fd, PhantomData<&'a OwnedFd>);

/// `std::os::fd::AsFd`
pub trait AsFd {
    fn as_fd(&self) -> BorrowedFd<'_>;
}

impl AsFd for OwnedFd {
    fn as_fd(&self) -> BorrowedFd<'_> {
        BorrowedFd(self.0, PhantomData)
    }
}

fn open(file: kernel::File) -> Result<OwnedFd> {
    Ok(OwnedFd(kernel::with(|kernel| kernel.open(file))))
}

pub fn epoll_create(_: CreateFlags) -> Result<OwnedFd> {
    open(kernel::File::Epoll(kernel::Epoll::default()))
}

#[track_caller]
pub fn epoll_add(
    epoll: &OwnedFd,
    fd: BorrowedFd<'_>,
    data: EventData,
    flags: EventFlags,
) -> Result<()> {
    step("epoll_ctl");
    kernel::with(|kernel| kernel.watch(epoll.0, fd.0, data, flags));
    Ok(())
}

/// The timeout is none, or zero.
#[track_caller]
pub fn epoll_wait<const COUNT_MAX: usize>(
    epoll: &OwnedFd,
    events: &mut [Event; COUNT_MAX],
    timeout: Option<&Timespec>,
) -> Result<usize> {
    assert!(timeout.is_none_or(|timeout| *timeout == Timespec::default()), "{timeout:?}");
    step("epoll_wait");
    if timeout.is_none() && choose(INTERRUPTED_ONE_IN) == 0 {
        return Err(Errno::INTR);
    }
    let mut count = 0;
    kernel::with(|kernel| kernel.waiting_threads += 1);
    wait_until(|waker| {
        count = kernel::with(|kernel| kernel.take_events(epoll.0, events, waker));
        count > 0 || timeout.is_some()
    });
    kernel::with(|kernel| kernel.waiting_threads -= 1);
    trace("has events");
    Ok(count)
}

pub fn eventfd(value: u32, _: EventfdFlags) -> Result<OwnedFd> {
    open(kernel::File::Counter { is_written: value > 0 })
}

/// `std::fs::File`, for an eventfd.
#[derive(Debug)]
pub struct File(OwnedFd);

impl From<OwnedFd> for File {
    fn from(fd: OwnedFd) -> File {
        File(fd)
    }
}

impl AsFd for File {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl io::Write for &File {
    #[track_caller]
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let value = bytes.try_into().map(u64::from_ne_bytes);
        assert!(value.is_ok_and(|value| value > 0), "only a write that adds to it is modelled");
        step("write eventfd");
        kernel::with(|kernel| kernel.write_counter(self.0.0));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub fn timerfd_create(_: TimerfdClockId, _: TimerfdFlags) -> Result<OwnedFd> {
    open(kernel::File::Timer { set_to: None, has_expired: false })
}

/// A time of zero stops the timer.
#[track_caller]
pub fn timerfd_settime(
    timer: BorrowedFd<'_>,
    flags: TimerfdTimerFlags,
    setting: &Itimerspec,
) -> Result<()> {
    let is_modelled = flags.is_empty() && setting.it_interval == Timespec::default();
    assert!(is_modelled, "only a relative time without an interval is modelled");
    let after = Duration::try_from(setting.it_value).map_err(|_| Errno::INVAL)?;
    step("timerfd_settime");
    let to = (!after.is_zero()).then(|| clock::now() + after);
    kernel::with(|kernel| kernel.set_timer(timer.0, to));
    Ok(())
}

/// Two connected sockets, each of which buffers this many bytes of input.
pub fn socket_pair(buffer_bytes: usize) -> [OwnedFd; 2] {
    kernel::with(|kernel| kernel.open_sockets(buffer_bytes)).map(OwnedFd)
}

/// `socket2::Socket`. It never blocks.
#[derive(Debug)]
pub struct Socket(OwnedFd);

impl From<OwnedFd> for Socket {
    fn from(fd: OwnedFd) -> Socket {
        Socket(fd)
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

impl Socket {
    pub fn set_nonblocking(&self, is_nonblocking: bool) -> io::Result<()> {
        assert!(is_nonblocking, "sockets that block are not modelled");
        Ok(())
    }

    #[track_caller]
    pub fn recv(&self, buffer: &mut [MaybeUninit<u8>]) -> io::Result<usize> {
        step("recv");
        let bytes = kernel::with(|kernel| kernel.receive(self.0.0, buffer.len()))?;
        for (slot, byte) in buffer.iter_mut().zip(&bytes) {
            slot.write(*byte);
        }
        Ok(bytes.len())
    }

    #[track_caller]
    pub fn shutdown(&self, direction: Shutdown) -> io::Result<()> {
        assert_eq!(direction, Shutdown::Write, "only this direction is modelled");
        step("shutdown");
        kernel::with(|kernel| kernel.shut_down_output(self.0.0));
        Ok(())
    }
}

#[track_caller]
pub fn send(socket: &Socket, bytes: &[u8], _: SendFlags) -> Result<usize> {
    step("send");
    kernel::with(|kernel| kernel.send(socket.0.0, bytes))
}
