//! Compares the model of epoll, eventfd, timerfd and sockets with the running kernel.

use std::os::unix::net::UnixStream;

use modelstd::model::{advance, check, choose};
use rustix::event::{PollFd, PollFlags, poll};

#[derive(Clone, Copy, Debug)]
enum Call {
    Signal,
    /// Sets the timer, and lets it expire.
    Expire,
    /// Sets the timer to an hour.
    Postpone,
    PeerSends,
    /// Reads all input.
    Receive,
    /// Writes until the socket is full.
    Fill,
    /// Reads all input of the peer.
    PeerReceives,
    PeerShutsDown,
    Wait,
}

/// Makes the calls with the crates that are in scope as `std`, `rustix` and `socket2`, and returns
/// the events of each wait.
macro_rules! events {
    ($calls:expr, $sockets:expr, $await_expiry:expr) => {{
        use std::io::Write as _;
        use std::os::fd::AsFd as _;

        use rustix::event::epoll::{self, EventData, EventFlags};
        use rustix::net::{SendFlags, send};
        use rustix::time::{self, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};

        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC).unwrap();
        let signal = rustix::event::eventfd(0, rustix::event::EventfdFlags::CLOEXEC).unwrap();
        let signal = std::fs::File::from(signal);
        let timer = time::timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC).unwrap();
        let [socket, peer] = $sockets.map(socket2::Socket::from);
        socket.set_nonblocking(true).unwrap();
        peer.set_nonblocking(true).unwrap();
        let flags = EventFlags::ET | EventFlags::IN | EventFlags::RDHUP;
        epoll::add(&epoll, signal.as_fd(), EventData::new_u64(0), flags).unwrap();
        epoll::add(&epoll, timer.as_fd(), EventData::new_u64(1), flags).unwrap();
        epoll::add(&epoll, socket.as_fd(), EventData::new_u64(2), flags | EventFlags::OUT).unwrap();
        let set_timer = |tv_sec| {
            let it_value = Timespec { tv_sec, tv_nsec: 1 };
            let setting = time::Itimerspec { it_interval: Timespec::default(), it_value };
            time::timerfd_settime(timer.as_fd(), TimerfdTimerFlags::empty(), &setting).unwrap();
        };
        let drain = |socket: &socket2::Socket| {
            let mut buffer = [std::mem::MaybeUninit::uninit(); 1 << 15];
            while socket.recv(&mut buffer).is_ok_and(|count| count > 0) {}
        };
        let mut has_ended = false;
        let mut waits = Vec::new();
        for call in $calls {
            match call {
                Call::Signal => assert_eq!((&signal).write(&1_u64.to_ne_bytes()).unwrap(), 8),
                Call::Expire => {
                    set_timer(0);
                    $await_expiry(&timer);
                }
                Call::Postpone => set_timer(3600),
                Call::PeerSends if has_ended => {}
                Call::PeerSends => assert_eq!(send(&peer, b"x", SendFlags::NOSIGNAL), Ok(1)),
                Call::Receive => drain(&socket),
                Call::Fill => while send(&socket, &[0; 1 << 15], SendFlags::NOSIGNAL).is_ok() {},
                Call::PeerReceives => drain(&peer),
                Call::PeerShutsDown => {
                    peer.shutdown(std::net::Shutdown::Write).unwrap();
                    has_ended = true;
                }
                Call::Wait => {
                    let data = EventData::new_u64(0);
                    let mut events = [epoll::Event { flags: EventFlags::empty(), data }; 3];
                    let count = epoll::wait(&epoll, &mut events, Some(&Timespec::default()));
                    let events = events.into_iter().take(count.unwrap());
                    let events = events.map(|epoll::Event { flags, data }| (data.u64(), flags));
                    waits.push(events.collect::<Vec<_>>());
                }
            }
        }
        waits
    }};
}

#[test]
fn the_model_reports_the_same_events_as_linux() {
    check("modelstd the_model_reports", testplatform::seeds(0..100), || {
        use Call::*;
        let kinds = [Signal, Expire, Postpone, PeerSends, Receive, Fill, PeerReceives, Wait, Wait];
        let mut calls: Vec<Call> = (0..30).map(|_| kinds[choose(kinds.len())]).collect();
        calls[15 + choose(15)] = PeerShutsDown;
        let sockets = <[UnixStream; 2]>::from(UnixStream::pair().unwrap());
        let await_expiry = |timer: &std::os::fd::OwnedFd| {
            poll(&mut [PollFd::new(timer, PollFlags::IN)], None).unwrap();
        };
        let real = events!(&calls, sockets, await_expiry);
        let modelled = {
            use {modelstd as std, modelstd as rustix, modelstd as socket2};
            let await_expiry = |_| advance(std::time::Duration::from_nanos(1));
            events!(&calls, std::net::socket_pair(64), await_expiry)
        };
        assert_eq!(modelled, real, "{calls:?}");
    });
}
