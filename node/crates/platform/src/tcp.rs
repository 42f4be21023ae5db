//! The kernel's counters of a TCP connection.

use std::os::fd::{AsRawFd as _, BorrowedFd};

/// Offsets in Linux's `struct tcp_info`, which only grows. libc has the fields of older versions only.
const RETRANSMITS: usize = 2;
const TOTAL_RETRANS: usize = 100;
const BYTES_ACKED: usize = 120;
const DATA_SEGS_OUT: usize = 156;
const DSACK_DUPS: usize = 216;
const INFO_BYTES: usize = DSACK_DUPS + 4;

/// What a connection has sent since it was opened.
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
}

/// Reads `TCP_INFO`. `None` for another kind of socket, and before Linux 4.19.
#[expect(unsafe_code, reason = "rustix has no TCP_INFO")]
pub fn tcp_counters(socket: BorrowedFd<'_>) -> Option<TcpCounters> {
    let mut info = [0_u8; INFO_BYTES];
    let mut len = INFO_BYTES as libc::socklen_t;
    let buffer = info.as_mut_ptr().cast();
    // SAFETY: the descriptor is open, and the kernel writes at most `len` bytes to the buffer.
    let result = unsafe {
        libc::getsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_INFO, buffer, &mut len)
    };
    if result != 0 || (len as usize) < INFO_BYTES {
        return None;
    }
    let counter = |offset: usize| info[offset..].first_chunk().copied().map(u32::from_ne_bytes);
    Some(TcpCounters {
        sent: counter(DATA_SEGS_OUT)?,
        resent: counter(TOTAL_RETRANS)?,
        duplicates: counter(DSACK_DUPS)?,
        acknowledged_bytes: u64::from_ne_bytes(*info[BYTES_ACKED..].first_chunk()?),
        timeouts: info[RETRANSMITS],
    })
}
