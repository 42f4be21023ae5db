//! An accepted socket whose counters another thread can read while its connection uses it.
//!
//! A duplicate of the descriptor would count against the limit of open files.

use std::io::{self, IoSlice};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use parking_lot::Mutex;
use tls::Socket;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The connection's side. The lock is held for one system call that does not block.
pub(crate) struct SharedSocket(Arc<Mutex<Socket>>);

/// The other side, which does not keep the socket open.
#[derive(Clone, Default)]
pub(crate) struct WeakSocket(Weak<Mutex<Socket>>);

impl SharedSocket {
    pub(crate) fn new(socket: Socket) -> SharedSocket {
        SharedSocket(Arc::new(Mutex::new(socket)))
    }

    pub(crate) fn downgrade(&self) -> WeakSocket {
        WeakSocket(Arc::downgrade(&self.0))
    }
}

impl WeakSocket {
    /// `None` if the socket is closed, or not one of TCP.
    pub(crate) fn inspect<T>(&self, inspect: impl FnOnce(BorrowedFd<'_>) -> T) -> Option<T> {
        let socket = self.0.upgrade()?;
        let socket = socket.lock();
        socket.as_tcp().map(|tcp| inspect(tcp.as_fd()))
    }
}

impl AsyncRead for SharedSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_read(cx, buf)
    }
}

impl AsyncWrite for SharedSocket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.lock()).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.lock()).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.lock().is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_shutdown(cx)
    }
}
