//! Coalesces small writes: `h2` writes once per request, which would be a system call each.
//!
//! A write is buffered. A flush only sets a flag and wakes the connection's task again. When the
//! task runs the next time, `h2` reads before it writes, and the read sends the buffer with all
//! requests that were written in between.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// When the buffer reaches this size it is written at once.
const BUFFER_BYTES_MAX: usize = 64 << 10;

#[derive(Debug)]
pub(crate) struct Gather<T> {
    inner: T,
    buffer: Vec<u8>,
    written: usize,
    flush_pending: bool,
}

impl<T: AsyncWrite + Unpin> Gather<T> {
    pub(crate) fn new(inner: T) -> Self {
        Self { inner, buffer: Vec::with_capacity(4 << 10), written: 0, flush_pending: false }
    }

    fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.written < self.buffer.len() {
            let count =
                ready!(Pin::new(&mut self.inner).poll_write(cx, &self.buffer[self.written..]))?;
            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.written += count;
        }
        self.buffer.clear();
        self.written = 0;
        // TLS may hold bytes that the socket did not accept.
        ready!(Pin::new(&mut self.inner).poll_flush(cx))?;
        self.flush_pending = false;
        Poll::Ready(Ok(()))
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncRead for Gather<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.flush_pending
            && let Poll::Ready(Err(error)) = self.poll_drain(cx)
        {
            return Poll::Ready(Err(error));
        }
        Pin::new(&mut self.inner).poll_read(cx, into)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Gather<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.buffer.len() >= BUFFER_BYTES_MAX {
            ready!(self.poll_drain(cx))?;
        }
        self.buffer.extend_from_slice(data);
        Poll::Ready(Ok(data.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.buffer.len() >= BUFFER_BYTES_MAX {
            return self.poll_drain(cx);
        }
        if !self.buffer.is_empty() && !self.flush_pending {
            self.flush_pending = true;
            cx.waker().wake_by_ref();
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(cx))?;
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
