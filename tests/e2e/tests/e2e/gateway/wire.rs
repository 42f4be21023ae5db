//! An HTTP client that sends a request as it is given, and reports each part of the response when it
//! arrives.

use std::convert::Infallible;
use std::error::Error;
use std::fmt;

use bytes::Bytes;
use http::Version;
use http_body::Frame;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use testkit::pki::Files;
use tokio::sync::mpsc::UnboundedReceiver;

#[derive(Clone)]
pub(super) struct Request {
    pub method: &'static str,
    /// The path of the method that the request is meant for.
    pub path: &'static str,
    /// The path as it is sent, with the query.
    pub target: String,
    pub version: Version,
    pub port: Port,
    pub headers: Vec<(&'static str, String)>,
    pub body: Vec<u8>,
    pub framing: Framing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Port {
    Plain,
    /// With a client certificate that has no common name.
    Tls,
    /// With a client certificate of `root`.
    TlsAsRoot,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Framing {
    /// With `Content-Length`.
    Whole,
    /// In chunks of this size.
    Chunks(usize),
    /// The body does not end, and more may follow.
    Open,
}

impl Request {
    /// A POST over HTTP/1.1 without TLS, and without headers.
    pub(super) fn post(path: &'static str, body: impl Into<Vec<u8>>) -> Request {
        Request {
            method: "POST",
            path,
            target: path.to_owned(),
            version: Version::HTTP_11,
            port: Port::Plain,
            headers: Vec::new(),
            body: body.into(),
            framing: Framing::Whole,
        }
    }

    /// Adds a header.
    pub(super) fn with(mut self, name: &'static str, value: &str) -> Request {
        self.headers.push((name, value.to_owned()));
        self
    }

    /// Uses HTTP/2, over which etcd serves the gateway only with TLS.
    pub(super) fn http2(mut self) -> Request {
        self.version = Version::HTTP_2;
        if self.port == Port::Plain {
            self.port = Port::Tls;
        }
        self
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let body = self.body[..self.body.len().min(1500)].escape_ascii();
        write!(
            f,
            "{} {} {:?} {:?} {:?} {:?}\n  {}",
            self.method,
            self.target,
            self.version,
            self.port,
            self.framing,
            self.headers,
            body.to_string().replace("\\\"", "\"")
        )
    }
}

/// A part of a response.
pub(super) enum Part {
    Head(http::response::Parts),
    Data(Bytes),
    /// With the error, if the response is incomplete.
    End(Option<String>),
}

/// Sends the request over a connection of its own. Unless it is [`Framing::Whole`], its body is what
/// `chunks` yields.
pub(super) async fn exchange(
    endpoint: &str,
    certificate: Option<Files>,
    request: Request,
    mut chunks: UnboundedReceiver<Bytes>,
    report: impl Fn(Part),
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let is_http2 = request.version == Version::HTTP_2;
    let socket = tokio::net::TcpStream::connect(endpoint).await?;
    socket.set_nodelay(true)?;
    let stream = TokioIo::new(match certificate {
        None => tls::Stream::Plain(socket),
        Some(Files { cert, key }) => {
            let settings = tls::Settings {
                certificate: Some(tls::KeyPairFiles { cert, key }),
                skip_server_verification: true,
                ..tls::Settings::default()
            };
            let protocols = if is_http2 { tls::Protocols::Http2 } else { tls::Protocols::Http1 };
            let connector = tls::Connector::new(settings, protocols);
            connector.connect("127.0.0.1", socket).await?
        }
    });

    let mut head = http::Request::builder().method(request.method).version(request.version);
    let mut host = "127.0.0.1";
    for (name, value) in &request.headers {
        match *name {
            "host" => host = value,
            _ => head = head.header(*name, value.as_bytes()),
        }
    }
    head = if is_http2 {
        head.uri(format!("https://{host}{}", request.target))
    } else {
        head.uri(&request.target).header("host", host)
    };
    let body = match request.framing {
        Framing::Whole => Full::new(Bytes::from(request.body)).boxed_unsync(),
        Framing::Chunks(_) | Framing::Open => {
            let frame = |chunk| Ok::<_, Infallible>(Frame::data(chunk));
            let next = move |cx: &mut std::task::Context<'_>| {
                chunks.poll_recv(cx).map(|chunk| chunk.map(frame))
            };
            StreamBody::new(futures::stream::poll_fn(next)).boxed_unsync()
        }
    };
    let request = head.body(body)?;

    // Closes the connection when this future is dropped.
    let mut tasks = tokio::task::JoinSet::new();
    let response = if is_http2 {
        let (mut sender, connection) = http2::handshake(TokioExecutor::new(), stream).await?;
        tasks.spawn(connection);
        sender.send_request(request).await?
    } else {
        let (mut sender, connection) = http1::handshake(stream).await?;
        tasks.spawn(connection);
        sender.send_request(request).await?
    };
    let (head, mut body) = response.into_parts();
    report(Part::Head(head));
    while let Some(frame) = body.frame().await {
        if let Ok(data) = frame?.into_data() {
            report(Part::Data(data));
        }
    }
    Ok(())
}
