//! The kernel's counters of a TCP connection.

use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::time::Duration;

/// Offsets in Linux's `struct tcp_info`, which only grows. libc has the fields of older versions only.
const RETRANSMITS: usize = 2;
const PROBES: usize = 3;
const LAST_ACK_RECV: usize = 56;
const TOTAL_RETRANS: usize = 100;
const BYTES_ACKED: usize = 120;
const DATA_SEGS_OUT: usize = 156;
const DSACK_DUPS: usize = 216;
const INFO_BYTES: usize = DSACK_DUPS + 4;

/// What a connection has sent since it was opened. A counter that an old kernel lacks stays 0.
#[derive(Debug, Clone, Copy)]
pub struct TcpCounters {
    /// Segments with data, including retransmissions.
    pub sent: u32,
    pub resent: u32,
    /// Segments that the other side has reported as received twice.
    pub duplicates: u32,
    pub acknowledged_bytes: u64,
    /// Retransmission timeouts since the last acknowledgement.
    pub timeouts: u8,
    /// The time since the last acknowledgement, if the kernel has asked for one repeatedly.
    pub silence: Option<Duration>,
}

/// Reads `TCP_INFO`. `None` for another kind of socket.
#[expect(unsafe_code, reason = "rustix has no TCP_INFO")]
pub fn tcp_counters(socket: BorrowedFd<'_>) -> Option<TcpCounters> {
    let mut info = [0_u8; INFO_BYTES];
    let mut len = INFO_BYTES as libc::socklen_t;
    let buffer = info.as_mut_ptr().cast();
    // SAFETY: the descriptor is open, and the kernel writes at most `len` bytes to the buffer.
    let result = unsafe {
        libc::getsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_INFO, buffer, &mut len)
    };
    if result != 0 {
        return None;
    }
    parse(info.get(..len as usize)?)
}

fn parse(info: &[u8]) -> Option<TcpCounters> {
    let counter =
        |offset: usize| info.get(offset..)?.first_chunk().copied().map(u32::from_ne_bytes);
    let since_acknowledgement = Duration::from_millis(counter(LAST_ACK_RECV)?.into());
    // The probes of a receiver that does not read are far apart, and the last one may be on its way.
    let is_silent = info[RETRANSMITS].max(info[PROBES]) > 1;
    // Before Linux 4.19 a needless retransmission cannot be distinguished from a loss, so none counts.
    let (resent, duplicates) = counter(TOTAL_RETRANS).zip(counter(DSACK_DUPS)).unwrap_or_default();
    let acknowledged = info.get(BYTES_ACKED..).and_then(<[u8]>::first_chunk).copied();
    Some(TcpCounters {
        sent: counter(DATA_SEGS_OUT).unwrap_or(0),
        resent,
        duplicates,
        acknowledged_bytes: acknowledged.map_or(0, u64::from_ne_bytes),
        timeouts: info[RETRANSMITS],
        silence: is_silent.then_some(since_acknowledgement),
    })
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsFd as _;
    use std::time::Instant;

    use socket2::{SockFilter, SockRef, TcpKeepalive};

    use super::*;

    #[test]
    fn an_old_kernel_reports_silence_but_no_loss() {
        let mut info = [0; INFO_BYTES];
        info[RETRANSMITS] = 3;
        info[LAST_ACK_RECV..][..4].copy_from_slice(&7000_u32.to_ne_bytes());
        info[TOTAL_RETRANS..][..4].copy_from_slice(&5_u32.to_ne_bytes());
        assert_eq!(parse(&info).unwrap().resent, 5);
        for len in [LAST_ACK_RECV + 4, 104, DSACK_DUPS] {
            let counters = parse(&info[..len]).unwrap();
            assert_eq!(counters.silence, Some(Duration::from_secs(7)));
            assert_eq!((counters.timeouts, counters.resent), (3, 0));
        }
        assert!(parse(&info[..LAST_ACK_RECV]).is_none());
    }

    #[test]
    fn a_connection_is_silent_if_its_data_or_its_probes_are_lost() {
        const SECOND: Duration = Duration::from_secs(1);
        for data in ["lost", ""] {
            let began = Instant::now();
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let sender = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
            let (receiver, _) = listener.accept().unwrap();
            let silence = || tcp_counters(sender.as_fd()).unwrap().silence;
            assert_eq!(silence(), None);

            let drop_all = SockFilter::new(libc::BPF_RET as u16, 0, 0, 0);
            SockRef::from(&receiver).attach_filter(&[drop_all]).unwrap();
            let probes = TcpKeepalive::new().with_time(SECOND).with_interval(SECOND);
            SockRef::from(&sender).set_tcp_keepalive(&probes).unwrap();
            (&sender).write_all(data.as_bytes()).unwrap();
            while silence() < Some(SECOND / 2) {
                assert!(began.elapsed() < 30 * SECOND, "not silent after {data:?}");
                std::thread::sleep(SECOND / 50);
            }
            assert!(silence() < Some(began.elapsed() + SECOND));
        }
    }
}
