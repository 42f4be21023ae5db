//! A socket whose input wakes a thread of the pool directly.

use std::io;
use std::net::Shutdown;
use std::os::fd::{AsFd as _, OwnedFd};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use rustix::io::Errno;
use rustix::net::SendFlags;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::events::Watched;
use crate::pool::Workers;

/// Reads in a row, after which the other tasks of the thread get their turn.
const READS_IN_A_ROW_MAX: u32 = 16;

/// A connected stream socket.
#[derive(Debug)]
pub struct Socket {
    socket: socket2::Socket,
    watched: Watched,
    reads_in_a_row: u32,
}

impl Socket {
    /// Takes a socket that no runtime waits for.
    pub fn new(socket: OwnedFd, workers: &Workers) -> io::Result<Socket> {
        let socket = socket2::Socket::from(socket);
        socket.set_nonblocking(true)?;
        Ok(Socket {
            watched: workers.events().add(socket.as_fd(), true)?,
            socket,
            reads_in_a_row: 0,
        })
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let reads = std::mem::take(&mut self.reads_in_a_row);
        // A peer that keeps sending would never let the poll end. No event is used up, so the task
        // continues at its next poll.
        if reads >= READS_IN_A_ROW_MAX {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        loop {
            let event = ready!(self.watched.input().poll(cx));
            let room = buffer.remaining();
            match crate::sys::receive(&self.socket, buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.watched.input().use_up(event);
                }
                Err(error) => return Poll::Ready(Err(error)),
                Ok(()) => {
                    // A short read has emptied the socket, and a further read would only confirm
                    // that. New bytes cause a new event. After a full buffer, more may be left.
                    if (1..room).contains(&buffer.remaining()) {
                        self.watched.input().use_up(event);
                    }
                    self.reads_in_a_row = reads + 1;
                    return Poll::Ready(Ok(()));
                }
            }
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        loop {
            let event = ready!(self.watched.output().poll(cx));
            // MSG_NOSIGNAL: a closed peer is an error of this write, and no SIGPIPE for the
            // process.
            match rustix::net::send(&self.socket, bytes, SendFlags::NOSIGNAL) {
                Err(Errno::WOULDBLOCK) => {
                    // The kernel reports room again after a write has failed for lack of it.
                    self.watched.output().use_up(event);
                }
                result => return Poll::Ready(result.map_err(io::Error::from)),
            }
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.socket.shutdown(Shutdown::Write))
    }
}
