//! An HTTP server on loopback for mocks, with one request on each connection.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;

pub(crate) struct Request {
    pub method: String,
    /// The path and the query, as they were sent.
    pub target: String,
    /// The names are in lower case.
    pub headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

/// It serves until the process ends; each test that uses it has its own process.
pub(crate) struct Server(SocketAddr);

/// The requests that a store rejects because of their rate.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) enum Throttling {
    #[default]
    None,
    OneIn(usize),
}

impl Throttling {
    pub(crate) fn rejects(self, request_number: usize) -> bool {
        matches!(self, Self::OneIn(count) if request_number.is_multiple_of(count))
    }
}

impl Server {
    /// `handle` returns the bytes of a [`response`].
    pub(crate) fn start(handle: impl Fn(Request) -> Vec<u8> + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let address = listener.local_addr().expect("it is bound");
        let handle = Arc::new(handle);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                let handle = Arc::clone(&handle);
                std::thread::spawn(move || {
                    // The client may be killed at any time.
                    if let Some(request) = Request::read(&stream) {
                        let _ = stream.write_all(&handle(request));
                    }
                });
            }
        });
        Self(address)
    }

    pub(crate) fn address(&self) -> String {
        self.0.to_string()
    }
}

impl Request {
    pub(crate) fn path(&self) -> String {
        decode(self.target.split('?').next().unwrap_or_default())
    }

    pub(crate) fn query(&self) -> BTreeMap<String, String> {
        form(self.target.split_once('?').unwrap_or_default().1)
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }

    /// Returns the response of another server.
    pub(crate) fn forward(&self, address: &str) -> Vec<u8> {
        let mut head = format!("{} {} HTTP/1.1\r\n", self.method, self.target);
        head.extend(self.headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")));
        head += "connection: close\r\n\r\n";
        let mut stream = TcpStream::connect(address).expect("the server runs");
        stream.write_all(&[head.as_bytes(), &self.body].concat()).expect("the server reads");
        let mut response = Vec::new();
        stream.read_to_end(&mut response).expect("the server responds");
        response
    }

    fn read(stream: &TcpStream) -> Option<Self> {
        let mut reader = BufReader::new(stream);
        let mut lines = (&mut reader).lines().map_while(Result::ok);
        let first = lines.next()?;
        let mut words = first.split(' ').map(str::to_owned);
        let mut headers = BTreeMap::new();
        while let Some((name, value)) = lines.next()?.split_once(':') {
            headers.insert(name.to_lowercase(), value.trim().to_owned());
        }
        let length = headers.get("content-length").map_or(Ok(0), |length| length.parse());
        let mut body = vec![0; length.ok()?];
        reader.read_exact(&mut body).ok()?;
        Some(Self { method: words.next()?, target: words.next()?, headers, body })
    }
}

pub(crate) fn response(status: u16, headers: &[(&str, &str)], body: &[u8]) -> Vec<u8> {
    let length = body.len();
    let mut head =
        format!("HTTP/1.1 {status} Status\r\nconnection: close\r\ncontent-length: {length}\r\n");
    head.extend(headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")));
    [head.as_bytes(), b"\r\n", body].concat()
}

/// An error in the form that S3, Azure and Google share.
pub(crate) fn error(status: u16, code: &str, message: &str) -> Vec<u8> {
    let body = format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
    response(status, &[], body.as_bytes())
}

/// The fields of a query or of a form.
pub(crate) fn form(text: &str) -> BTreeMap<String, String> {
    let pairs = text.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.map(|(name, value)| (decode(name), decode(value))).collect()
}

/// Removes the percent-encoding of ASCII.
fn decode(text: &str) -> String {
    let mut parts = text.split('%');
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |decoded, part| {
        let byte = u8::from_str_radix(&part[..2], 16).expect("two hexadecimal digits");
        format!("{decoded}{}{}", char::from(byte), &part[2..])
    })
}
