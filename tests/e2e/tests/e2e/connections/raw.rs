//! A client that sends any HTTP/2 frames, with or without TLS, and the members that it talks to.
//!
//! It does not decode the headers of responses: a call was served if it has returned a message.

use std::collections::BTreeMap;

use testkit::pki::{Authority, Request};
use testkit::{Member, ports};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf};
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

use super::*;

pub(super) const MISSING: &str = "etcd or etcdctl is missing; run `make tools`";

/// Timeout of a frame that must arrive, on a busy machine.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);

// Frame types.
pub(super) const PRIORITY: u8 = 2;
pub(super) const PUSH_PROMISE: u8 = 5;
pub(super) const PING: u8 = 6;
pub(super) const CONTINUATION: u8 = 9;

// Frame flags.
pub(super) const PADDED: u8 = 8;
pub(super) const HAS_PRIORITY: u8 = 0x20;

// Settings.
pub(super) const HEADER_TABLE_SIZE: u16 = 1;
pub(super) const INITIAL_WINDOW_SIZE: u16 = 4;

/// The largest stream identifier, window and window increment.
pub(super) const LARGEST: u32 = i32::MAX as u32;

/// The kinds of client ports, which etcd serves with different code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Port {
    /// Served by grpc-go.
    Plain,
    /// For gRPC and HTTP, served by Go's HTTP/2 server.
    Tls,
    /// With `--listen-client-http-urls`, served by grpc-go.
    TlsOnlyGrpc,
}

/// A cluster of one member.
pub(crate) struct Server {
    pub(super) cluster: Cluster,
    port: Port,
    /// The address of a plain port with `/metrics`.
    pub(super) metrics: String,
}

impl Server {
    /// Starts etcd and Quorate. Returns `None` if a program is missing.
    pub(crate) fn pair(port: Port, flags: &[&str]) -> Option<[Self; 2]> {
        let prepare = |kind| Self::prepare(kind, port, flags);
        let mut pair = [prepare(Kind::Etcd)?, prepare(Kind::Quorate)?];
        for server in &mut pair {
            server.cluster.members[0].spawn();
        }
        for server in &mut pair {
            server.cluster.start_all();
        }
        Some(pair)
    }

    /// Configures the member, and does not start it.
    pub(super) fn prepare(kind: Kind, port: Port, flags: &[&str]) -> Option<Self> {
        let metrics = format!("127.0.0.1:{}", ports::free());
        let spec = Spec::of(kind, 1)
            .flag("--unsafe-no-fsync")
            // etcd waits for an election before it serves clients.
            .flag("--heartbeat-interval=10")
            .flag("--election-timeout=100")
            .flag(&format!("--listen-metrics-urls=http://{metrics}"));
        let mut cluster = Cluster::prepare(&flags.iter().fold(spec, |spec, flag| spec.flag(flag)))?;
        if port != Port::Plain {
            let files = Authority::new(cluster.dir(), "ca").issue(&Request::default());
            let mut flags = vec![
                format!("--cert-file={}", files.cert()),
                format!("--key-file={}", files.key()),
            ];
            if port == Port::TlsOnlyGrpc {
                let url = format!("https://127.0.0.1:{}", ports::free());
                flags.push(format!("--listen-client-http-urls={url}"));
            }
            crate::tls::secure(&mut cluster, true, &flags);
        }
        Some(Self { cluster, port, metrics })
    }

    pub(crate) fn member(&self) -> &Member {
        &self.cluster.members[0]
    }

    /// Opens a connection and exchanges settings. The connection's window is large; those of
    /// streams have the default size.
    pub(super) fn connect(&self) -> Client {
        let url = &self.member().client_url;
        let (_, address) = url.split_once("://").expect("a URL");
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("the runtime can be created");
        let stream = runtime.block_on(async {
            let socket = tokio::net::TcpStream::connect(address).await?;
            socket.set_nodelay(true)?;
            if self.port == Port::Plain {
                return Ok(tls::Stream::Plain(socket));
            }
            let settings =
                tls::Settings { skip_server_verification: true, ..tls::Settings::default() };
            let connector = tls::Connector::new(settings, tls::Protocols::Http2);
            connector.connect("127.0.0.1", socket).await
        });
        let (reader, writer) = tokio::io::split(stream.expect("the member accepts connections"));
        let mut client = Client { reader, writer, input: Vec::new(), runtime };
        let preface = Burst(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec());
        client.send(&preface.settings(&[]).window(0, 1 << 30));
        assert_eq!(client.next().map(|frame| frame.kind), Some(SETTINGS));
        client.send(&Burst::default().frame(SETTINGS, ACK, 0, &[]));
        client
    }
}

type Socket = tls::Stream<tokio::net::TcpStream>;

/// One connection.
pub(super) struct Client {
    reader: ReadHalf<Socket>,
    writer: WriteHalf<Socket>,
    /// Received bytes that are not yet returned as frames.
    input: Vec<u8>,
    /// A shared one would wake another thread for each frame.
    runtime: Runtime,
}

/// The result of a call, from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    /// It has returned a gRPC message or the version, and has ended normally.
    Served,
    /// The stream has ended with an error or a reset.
    Refused,
    /// The stream is still open.
    Unanswered,
    /// The server has sent GOAWAY or has closed the connection.
    Disconnected,
}

impl Client {
    /// Sends frames. If the server has closed the connection, the next read shows that.
    pub(super) fn send(&mut self, burst: &Burst) {
        let write = async {
            self.writer.write_all(&burst.0).await?;
            self.writer.flush().await
        };
        let written = self.runtime.block_on(async { timeout(TIMEOUT, write).await });
        let _ = written.expect("the server reads");
    }

    /// Sends as much of `bytes` as the server takes within `time`, and removes it. If `reads`,
    /// the input is discarded meanwhile. Returns false if the connection has ended.
    pub(super) fn push(&mut self, bytes: &mut Vec<u8>, reads: bool, time: Duration) -> bool {
        let write = async {
            while !bytes.is_empty() {
                let written = self.writer.write(bytes).await?;
                bytes.drain(..written);
            }
            self.writer.flush().await
        };
        self.runtime.block_on(async {
            let mut sink = tokio::io::sink();
            tokio::select! {
                biased;
                _ = tokio::io::copy(&mut self.reader, &mut sink), if reads => false,
                written = timeout(time, write) => !matches!(written, Ok(Err(_))),
            }
        })
    }

    /// The next frame; `None` if the connection is closed.
    pub(super) fn next(&mut self) -> Option<Frame> {
        let frame = self.next_within(TIMEOUT);
        frame.expect("a frame arrives or the connection is closed")
    }

    /// The next frame of one of these kinds; `None` if the connection is closed.
    pub(super) fn next_of(&mut self, kinds: &[u8]) -> Option<Frame> {
        std::iter::from_fn(|| self.next()).find(|frame| kinds.contains(&frame.kind))
    }

    /// Sends a serializable range, and waits for its end.
    pub(super) fn probe(&mut self, stream: u32) -> Outcome {
        self.send(&Burst::default().call(stream, RANGE).body(stream));
        self.outcomes(&[stream], TIMEOUT)[0]
    }

    /// Reads until these streams have ended, or no frame arrives for `patience`.
    pub(super) fn outcomes(&mut self, streams: &[u32], patience: Duration) -> Vec<Outcome> {
        let mut bodies: BTreeMap<u32, Vec<u8>> = BTreeMap::new();
        let mut ended = BTreeMap::new();
        let mut others = Outcome::Unanswered;
        while !streams.iter().all(|stream| ended.contains_key(stream)) {
            let Ok(frame) = self.next_within(patience) else {
                break;
            };
            let Some(frame) = frame.filter(|frame| frame.kind != GOAWAY) else {
                others = Outcome::Disconnected;
                break;
            };
            let body = bodies.entry(frame.stream).or_default();
            if frame.kind == DATA {
                body.extend(&frame.payload);
            }
            let is_response = body.starts_with(&[0]) || body.starts_with(b"{\"etcdserver\"");
            let outcome = match frame.kind {
                DATA | HEADERS if frame.flags & END_STREAM == 0 => continue,
                DATA | HEADERS if is_response => Outcome::Served,
                DATA | HEADERS | RST_STREAM => Outcome::Refused,
                _ => continue,
            };
            ended.entry(frame.stream).or_insert(outcome);
        }
        let outcome = |stream| *ended.get(stream).unwrap_or(&others);
        streams.iter().map(outcome).collect()
    }

    fn next_within(
        &mut self,
        time: Duration,
    ) -> Result<Option<Frame>, tokio::time::error::Elapsed> {
        let read = async {
            loop {
                if let Some((head, rest)) = self.input.split_first_chunk::<9>()
                    && let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize
                    && let Some(payload) = rest.get(..length)
                {
                    let frame = Frame {
                        kind: head[3],
                        flags: head[4],
                        stream: u32::from_be_bytes([head[5], head[6], head[7], head[8]]),
                        payload: payload.to_vec(),
                    };
                    self.input.drain(..9 + length);
                    return Some(frame);
                }
                self.input.reserve(1 << 15);
                if self.reader.read_buf(&mut self.input).await.ok()? == 0 {
                    return None;
                }
            }
        };
        self.runtime.block_on(async { timeout(time, read).await })
    }
}

impl Burst {
    pub(super) fn settings(self, settings: &[(u16, u32)]) -> Self {
        let mut payload = Vec::new();
        for (name, value) in settings {
            payload.extend(name.to_be_bytes());
            payload.extend(value.to_be_bytes());
        }
        self.frame(SETTINGS, 0, 0, &payload)
    }

    pub(super) fn window(self, stream: u32, increment: u32) -> Self {
        self.frame(WINDOW_UPDATE, 0, stream, &increment.to_be_bytes())
    }

    /// The request of a serializable range, which ends the stream.
    pub(super) fn body(self, stream: u32) -> Self {
        self.frame(DATA, END_STREAM, stream, &range())
    }
}

/// A serializable range of the key `k`, with the prefix of gRPC.
pub(super) fn range() -> Vec<u8> {
    let request = pb::RangeRequest { key: "k".into(), serializable: true, ..Default::default() };
    framed(&request).to_vec()
}

/// A header block of literals that do not enter the dynamic table.
pub(super) fn block(fields: &[(&str, &str)]) -> Vec<u8> {
    let literals = fields.iter().map(|(name, value)| literal(0, name, value));
    literals.flatten().collect()
}

/// A field with a literal name; `first` is 0, 0x10 for "never indexed", or 0x40 for "indexed".
pub(super) fn literal(first: u8, name: &str, value: &str) -> Vec<u8> {
    let mut bytes = vec![first];
    for text in [name, value] {
        bytes.extend(integer(0, 7, text.len()));
        bytes.extend(text.as_bytes());
    }
    bytes
}

/// An integer of HPACK, whose first byte has the bits `first` and a prefix of `bits` bits.
pub(super) fn integer(first: u8, bits: u32, value: usize) -> Vec<u8> {
    let full = (1 << bits) - 1;
    let mut bytes = vec![first | value.min(full) as u8];
    if let Some(mut rest) = value.checked_sub(full) {
        while rest >= 128 {
            bytes.push(rest as u8 | 128);
            rest >>= 7;
        }
        bytes.push(rest as u8);
    }
    bytes
}
