//! Notices that an HTTP/1 client disconnects while its call waits.
//!
//! hyper stops reading once it has bytes that follow the current request: a newline after the body, or
//! a pipelined request. It would then grant a lock to a client that has left, and keep an idle watch
//! forever. But it flushes whenever it is polled, so during such a call a flush also reads ahead.
//!
//! Conversely, hyper drops a request at the end of the input. A probe such as `nc -N` closes its side
//! after the request, and Go answers it. So during a brief request the end is hidden from hyper.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};

use hyper::rt::{Read, ReadBuf, ReadBufCursor, Write};

use crate::limits::connections::Connections;
use crate::limits::footprint::{Charge, HTTP1_BYTES};

/// The first size of hyper's read buffer, which [`HTTP1_BYTES`] includes.
const FIRST_BUFFER_BYTES: usize = 8192;

/// The end of a connection is not noticed behind more bytes than these.
const AHEAD_BYTES_MAX: usize = 1024;

/// An I/O object whose flush fails if the client of a lasting call has disconnected.
pub(crate) struct ReadAhead<T> {
    inner: T,
    /// See [`Connection::lasting_calls`](crate::limits::connections::Connection::lasting_calls).
    lasting_calls: Weak<()>,
    /// Each request that is answered even after the end of the input has a clone of this value.
    brief_requests: Weak<()>,
    /// From such a request until its response is flushed.
    hides_end: bool,
    ahead: Vec<u8>,
    /// The memory of the connection, which grows with hyper's read buffer.
    memory: Charge,
    connections: Arc<Connections>,
}

impl<T> ReadAhead<T> {
    /// Reads ahead while `lasting_calls` has a clone, and hides the end of the input while
    /// `brief_requests` has one. `ahead` was read from `inner` already.
    pub(crate) fn new(
        inner: T,
        ahead: Vec<u8>,
        lasting_calls: &Arc<()>,
        brief_requests: &Arc<()>,
        memory: Charge,
        connections: Arc<Connections>,
    ) -> Self {
        Self {
            inner,
            lasting_calls: Arc::downgrade(lasting_calls),
            brief_requests: Arc::downgrade(brief_requests),
            hides_end: false,
            ahead,
            memory,
            connections,
        }
    }
}

impl<T: Read + Unpin> ReadAhead<T> {
    /// Reads into `ahead`. At the end of the input it stays pending, and a flush wakes the task.
    fn poll_without_end(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut bytes = [0; AHEAD_BYTES_MAX];
        let mut buffer = ReadBuf::new(&mut bytes);
        ready!(Pin::new(&mut self.inner).poll_read(cx, buffer.unfilled()))?;
        if buffer.filled().is_empty() {
            return Poll::Pending;
        }
        self.ahead.extend_from_slice(buffer.filled());
        Poll::Ready(Ok(()))
    }

    fn read_ahead(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let mut bytes = [0; AHEAD_BYTES_MAX];
        while self.ahead.len() < AHEAD_BYTES_MAX {
            let mut buffer = ReadBuf::new(&mut bytes[self.ahead.len()..]);
            let polled = Pin::new(&mut self.inner).poll_read(cx, buffer.unfilled())?;
            if polled.is_pending() {
                break;
            }
            if buffer.filled().is_empty() {
                let text = "the client disconnected during its call";
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, text));
            }
            self.ahead.extend_from_slice(buffer.filled());
            // hyper may be waiting for these bytes.
            cx.waker().wake_by_ref();
        }
        Ok(())
    }
}

impl<T: Read + Unpin> Read for ReadAhead<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut buf: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        // The buffer grows by doubling, so half of it is then free. It never shrinks.
        let bytes = HTTP1_BYTES + 2 * buf.remaining().saturating_sub(FIRST_BUFFER_BYTES);
        if bytes > self.memory.bytes() {
            self.memory.resize(bytes);
            self.connections.evict();
        }
        if self.memory.footprint().is_evicted() {
            return Poll::Ready(Err(io::ErrorKind::OutOfMemory.into()));
        }
        self.hides_end |= self.brief_requests.strong_count() > 1;
        if self.ahead.is_empty() && self.hides_end {
            ready!(self.poll_without_end(cx))?;
        }
        if self.ahead.is_empty() && self.memory.is_tight() {
            // hyper doubles its buffer after each read that fills it.
            let mut bytes = [0; FIRST_BUFFER_BYTES / 2];
            let length = bytes.len().min(buf.remaining());
            let mut part = ReadBuf::new(&mut bytes[..length]);
            ready!(Pin::new(&mut self.inner).poll_read(cx, part.unfilled()))?;
            buf.put_slice(part.filled());
            return Poll::Ready(Ok(()));
        }
        if self.ahead.is_empty() {
            return Pin::new(&mut self.inner).poll_read(cx, buf);
        }
        let length = self.ahead.len().min(buf.remaining());
        buf.put_slice(self.ahead.drain(..length).as_slice());
        Poll::Ready(Ok(()))
    }
}

impl<T: Read + Write + Unpin> Write for ReadAhead<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, buf)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(cx, bufs)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.inner).poll_flush(cx))?;
        if self.hides_end && self.brief_requests.strong_count() <= 1 {
            self.hides_end = false;
            cx.waker().wake_by_ref();
        }
        if self.lasting_calls.strong_count() > 1 {
            self.read_ahead(cx)?;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
