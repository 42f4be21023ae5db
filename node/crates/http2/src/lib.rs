//! The server side of one HTTP/2 connection (RFC 9113), without I/O, clock or threads.
//!
//! ```text
//! socket -> receive -> Event -> application -> send_* -> output -> socket -> written
//! ```
//!
//! The owner of a [`Connection`] repeats these steps:
//!
//! 1. Read from the socket and call [`Connection::receive`] until it returns `None`.
//! 2. Call [`Connection::tick`] if [`Connection::deadline`] has passed.
//! 3. While [`Connection::has_output`], write [`Connection::output`] and call [`Connection::written`].
//! 4. Continue the streams of [`Connection::next_drained`], and count [`Connection::take_limit`].
//! 5. If [`Connection::closed`], write the rest of the output and close the socket.
//!
//! Times are durations since any moment that is fixed for the connection.
//! There is no server push, and priorities are ignored.
//!
//! Where RFC 9113 and etcd differ, etcd decides; see [`Config::strict`].
//! A flood does not close the connection, because real clients send bursts too. No frame leaves
//! anything behind except its answer, and input waits while answers are unsent.
//!
//! `connection` has the state and its end, `receive` and `send` the two directions. They use
//! `streams`, `output`, `ping`, `frame` and the header compression in `hpack`, `huffman` and `block`.

#![forbid(unsafe_code)]

mod block;
mod connection;
mod frame;
mod hpack;
mod huffman;
mod output;
mod ping;
mod receive;
mod request;
mod send;
mod streams;
mod types;

#[cfg(test)]
mod fuzz;
#[cfg(test)]
mod tests;

pub use block::Block;
pub use connection::Connection;
pub use frame::PREFACE;
pub use types::{Close, Code, Config, Event, Keepalive, Limit, PingPolicy, Stream};
