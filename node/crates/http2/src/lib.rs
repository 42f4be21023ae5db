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
//! Where RFC 9113 and etcd differ, etcd decides; see [`Config::strict`]. etcd has two servers,
//! grpc-go and Go's HTTP/2 server, which parse frames with the same library. "Go" in a comment means
//! both. Each rule has its section next to it, and each deliberate deviation its reason.
//!
//! # Invariants
//!
//! - The state that both sides share stays equal, whatever happens to a stream: each header block
//!   is decoded, and each DATA frame counts against the window of the connection (RFC 9113 §5.4.2).
//!   As in Go, the blocks of two invalid frames are skipped: PUSH_PROMISE, and HEADERS with too much
//!   padding. Only the client that has sent them is affected.
//! - A stream error ends one stream with RST_STREAM. A connection error is an `Err(Close)`, and
//!   ends all streams with GOAWAY (RFC 9113 §5.4).
//! - A request that has reached the caller is never reported as unprocessed by this crate, so a
//!   client that retries cannot repeat a write (RFC 9113 §8.7).
//! - A flood does not close the connection, because real clients send bursts too. No frame leaves
//!   anything behind except its answer, and input waits while answers are unsent (RFC 9113 §10.5).
//!
//! # Modules
//!
//! `connection` has the states of the connection, and `streams` those of a stream, each with a
//! diagram. `receive` and `request` handle the input, and `send` the responses. They use `reader`,
//! `output`, `ping`, `frame` and the header compression in `hpack`, `huffman` and `block`.

#![forbid(unsafe_code)]

mod block;
mod connection;
mod frame;
mod hpack;
mod huffman;
mod output;
mod ping;
mod reader;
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

// For `quorate reference limits`.
pub use ping::STRIKES_MAX;
pub use request::BLOCK_TO_LIST_RATIO_MAX;
pub use send::OUTPUT_DATA_BYTES_MAX;
