//! A write buffer between `h2` and the socket.
//!
//! `h2` flushes the DATA frame of a response before it accepts the next one, so that a thousand
//! small responses need a thousand `writev` calls. Here a write only fills a buffer, and a flush
//! only marks it. The buffer is written when the connection's task is polled again (`h2` always
//! reads first when it is woken) or when the buffer is full. Measured: 0.2 instead of 1.2 writes
//! for each response.
//!
//! ```text
//! h2 ── poll_write ──▶ buffer          (no system call)
//!    ── poll_flush ──▶ owed = true, wake the task once
//!    ── poll_read  ──▶ owed? write the buffer, then read
//! ```
//!
//! HTTP/1 and websockets do not always read when they are woken, so their flush writes at once.
//!
//! No write is delayed for longer than one pass of the runtime over its task queue. With TLS, the
//! whole buffer is encrypted at once: one record of up to 16 KiB instead of one for each response.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use hyper::rt::{Read, ReadBufCursor, Write};

/// A buffer of this size is written at once; it limits the memory of a connection.
const BUFFER_BYTES_MAX: usize = 64 * 1024;
/// The buffer is reallocated with this size if it has grown larger.
const BUFFER_BYTES_KEPT: usize = 16 * 1024;

/// An I/O object with a write buffer; see the module documentation.
#[derive(Debug)]
pub(crate) struct Coalesce<T> {
    inner: T,
    buffer: Vec<u8>,
    written: usize,
    owed: bool,
    /// TLS may hold bytes that the socket did not accept; they need a flush.
    unflushed: bool,
    /// Known after the first write: a server's first bytes in HTTP/2 are never text.
    is_http1: Option<bool>,
}

impl<T> Coalesce<T> {
    /// Wraps `inner`, which should have `TCP_NODELAY` set.
    pub(crate) fn new(inner: T) -> Self {
        Self {
            inner,
            buffer: Vec::new(),
            written: 0,
            owed: false,
            unflushed: false,
            is_http1: None,
        }
    }

    /// Buffers the beginning of `bytes`, and returns its length. The rest stays with the caller, where
    /// its memory is counted.
    fn append(&mut self, bytes: &[u8]) -> usize {
        let length = bytes.len().min(BUFFER_BYTES_MAX);
        if self.is_http1.is_none() && length > 0 {
            self.is_http1 = Some(bytes.starts_with(b"HTTP/"));
        }
        self.buffer.extend_from_slice(&bytes[..length]);
        length
    }
}

impl<T: Write + Unpin> Coalesce<T> {
    /// Writes and flushes the whole buffer.
    fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.written < self.buffer.len() {
            let chunk = &self.buffer[self.written..];
            match Pin::new(&mut self.inner).poll_write(cx, chunk) {
                Poll::Ready(Ok(0)) => {
                    return Poll::Ready(Err(io::Error::new(
                        io::ErrorKind::WriteZero,
                        "the socket took no bytes",
                    )));
                }
                Poll::Ready(Ok(n)) => {
                    self.written += n;
                    self.unflushed = true;
                }
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => return Poll::Pending,
            }
        }
        self.written = 0;
        if self.buffer.capacity() > BUFFER_BYTES_KEPT {
            self.buffer = Vec::with_capacity(BUFFER_BYTES_KEPT);
        } else {
            self.buffer.clear();
        }
        if self.unflushed {
            ready!(Pin::new(&mut self.inner).poll_flush(cx))?;
            self.unflushed = false;
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: Read + Write + Unpin> Read for Coalesce<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        if self.owed {
            match self.poll_drain(cx) {
                Poll::Ready(Ok(())) => self.owed = false,
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                // The socket is full and wakes the task later. Reading continues.
                Poll::Pending => {}
            }
        }
        Pin::new(&mut self.inner).poll_read(cx, buf)
    }
}

impl<T: Write + Unpin> Write for Coalesce<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.buffer.len() - self.written >= BUFFER_BYTES_MAX {
            match self.poll_drain(cx) {
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => return Poll::Pending,
            }
        }
        Poll::Ready(Ok(self.append(buf)))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.buffer.len() - self.written >= BUFFER_BYTES_MAX {
            match self.poll_drain(cx) {
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => return Poll::Pending,
            }
        }
        let mut total = 0;
        for slice in bufs {
            total += self.append(slice);
            if total >= BUFFER_BYTES_MAX {
                break;
            }
        }
        Poll::Ready(Ok(total))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_http1 == Some(true) || self.buffer.len() - self.written >= BUFFER_BYTES_MAX {
            return self.poll_drain(cx);
        }
        if self.written < self.buffer.len() && !self.owed {
            self.owed = true;
            cx.waker().wake_by_ref();
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.poll_drain(cx) {
            Poll::Ready(Ok(())) => {}
            Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
            Poll::Pending => return Poll::Pending,
        }
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    /// Records writes and flushes, as TLS makes one record of each write.
    #[derive(Default)]
    struct Records {
        sizes: Vec<usize>,
        flushes: usize,
    }

    impl Read for Records {
        fn poll_read(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            _: ReadBufCursor<'_>,
        ) -> Poll<io::Result<()>> {
            Poll::Pending
        }
    }

    impl Write for Records {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            buf: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.sizes.push(buf.len());
            Poll::Ready(Ok(buf.len()))
        }

        fn poll_flush(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            self.flushes += 1;
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[test]
    fn a_flush_of_http1_writes_at_once() {
        let mut stream = Coalesce::new(Records::default());
        let mut cx = Context::from_waker(Waker::noop());
        for bytes in [&b"HTTP/1.1 200 OK"[..], b"chunk"] {
            assert!(Pin::new(&mut stream).poll_write(&mut cx, bytes).is_ready());
            assert!(Pin::new(&mut stream).poll_flush(&mut cx).is_ready());
        }
        assert_eq!(stream.inner.sizes, [15, 5]);
    }

    #[test]
    fn small_responses_are_one_record() {
        let mut stream = Coalesce::new(Records::default());
        let mut cx = Context::from_waker(Waker::noop());
        for _ in 0..100 {
            assert!(
                Pin::new(&mut stream)
                    .poll_write(&mut cx, b"response")
                    .is_ready()
            );
            assert!(Pin::new(&mut stream).poll_flush(&mut cx).is_ready());
        }
        let mut bytes = [0; 8];
        let mut buffer = hyper::rt::ReadBuf::new(&mut bytes);
        let read = Pin::new(&mut stream).poll_read(&mut cx, buffer.unfilled());
        assert!(read.is_pending());
        assert_eq!(
            (&stream.inner.sizes[..], stream.inner.flushes),
            (&[800][..], 1)
        );
    }
}
