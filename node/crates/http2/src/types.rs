//! The settings of a connection, and the values that it exchanges with its owner.

use std::time::Duration;

/// The settings of a connection.
#[derive(Debug, Clone, Copy)]
pub struct Config {
    /// Concurrent streams. Further ones are refused, and clients wait before they start them.
    pub streams_max: u32,
    /// The receive window of a stream; at least 65,535.
    pub stream_window_bytes: u32,
    /// The receive window of the connection; at least 65,535. It limits the data in transit, and not
    /// what the caller has received: the caller must limit the sum of that.
    pub connection_window_bytes: u32,
    /// The decoded headers of a request, with 32 bytes more for each field. Beyond it the response has
    /// the status 431.
    pub header_list_bytes_max: u32,
    /// Whether frames are judged as by Go's HTTP/2 server, which etcd uses on a TLS port that also
    /// serves HTTP. Otherwise they are judged as by grpc-go, which ignores more violations.
    pub strict: bool,
    /// The server's pings.
    pub keepalive: Option<Keepalive>,
    /// The limit for the client's pings. etcd has none where it uses Go's HTTP/2 server.
    pub ping_policy: Option<PingPolicy>,
}

/// When the server checks that a silent client is alive.
#[derive(Debug, Clone, Copy)]
pub struct Keepalive {
    /// The time without input after which the server sends PING.
    pub interval: Duration,
    /// The further time without input after which the connection is closed.
    pub timeout: Duration,
}

/// How often a client may send PING while the server sends no headers or data. The third ping that
/// is too early closes the connection with `too_many_pings`.
#[derive(Debug, Clone, Copy)]
pub struct PingPolicy {
    /// The least time between two pings. Without a stream it is two hours, as in etcd.
    pub interval_min: Duration,
}

/// A stream of one connection. It stays safe to use after the stream has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stream {
    pub(crate) id: u32,
    pub(crate) slot: u32,
}

impl Stream {
    /// The identifier on the wire, which is never used again.
    pub fn id(self) -> u32 {
        self.id
    }

    /// A small index, for a vector with the caller's state of each stream. It is below
    /// [`Config::streams_max`], and is used again only after the caller has ended the stream or has
    /// received [`Event::Reset`].
    pub fn slot(self) -> usize {
        self.slot as usize
    }
}

/// What the client has done. There is no event for a stream that the caller has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event<'i> {
    /// A new stream, whose headers are in [`Connection::fields`](crate::Connection::fields).
    Request {
        /// The new stream.
        stream: Stream,
        /// The request has no body.
        end: bool,
    },
    /// A part of the request's body. Trailers are reported as its end.
    Data {
        /// The stream of the request.
        stream: Stream,
        /// A slice of the input, which is empty only with `end`.
        data: &'i [u8],
        /// The request is complete.
        end: bool,
    },
    /// The stream has ended: the client has reset it, or has violated the protocol on it.
    Reset {
        /// The stream, whose queue has been dropped.
        stream: Stream,
        /// The code that was received or sent.
        code: Code,
    },
}

/// An error code of RST_STREAM and GOAWAY (RFC 9113 §7).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Code(pub u32);

impl Code {
    pub const NO_ERROR: Code = Code(0);
    pub const PROTOCOL_ERROR: Code = Code(1);
    pub const INTERNAL_ERROR: Code = Code(2);
    pub const FLOW_CONTROL_ERROR: Code = Code(3);
    pub const STREAM_CLOSED: Code = Code(5);
    pub const FRAME_SIZE_ERROR: Code = Code(6);
    pub const REFUSED_STREAM: Code = Code(7);
    pub const CANCEL: Code = Code(8);
    pub const COMPRESSION_ERROR: Code = Code(9);
    pub const ENHANCE_YOUR_CALM: Code = Code(11);
}

/// Why a connection has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Close {
    /// A graceful shutdown is complete.
    Drained,
    /// The client did not answer a keepalive ping. It may never read the rest of the output.
    KeepaliveTimeout,
    /// The client has violated the protocol, as the text describes.
    Violation(Code, &'static str),
    /// The client has reached a limit.
    Limit(Limit),
}

/// A limit that a client can reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// [`Config::streams_max`]: the stream was refused.
    Streams,
    /// [`Config::header_list_bytes_max`]: the response had the status 431.
    HeaderList,
    /// The frames of one header block were too many or too large: the connection was closed.
    HeaderBlock,
    /// [`Config::ping_policy`]: the connection was closed.
    Pings,
    /// The client sends, and does not read the answers: its input had to wait.
    UnsentOutput,
    /// The input needed much work: the rest had to wait for other connections.
    Work,
}

impl Limit {
    /// All limits.
    pub const ALL: [Limit; 6] = [
        Limit::Streams,
        Limit::HeaderList,
        Limit::HeaderBlock,
        Limit::Pings,
        Limit::UnsentOutput,
        Limit::Work,
    ];

    /// The name, as the label of a metric.
    pub fn name(self) -> &'static str {
        match self {
            Limit::Streams => "streams",
            Limit::HeaderList => "header_list",
            Limit::HeaderBlock => "header_block",
            Limit::Pings => "pings",
            Limit::UnsentOutput => "unsent_output",
            Limit::Work => "work",
        }
    }
}
