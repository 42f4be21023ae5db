//! gofail's HTTP interface: lists, sets and clears failpoints.
//!
//! ```text
//! GET    /              all names with their terms       PUT /NAME        the body has the terms
//! GET    /NAME          the terms                        PUT /failpoints  NAME=TERMS;NAME=TERMS
//! GET    /NAME/count    how many actions have run        DELETE /NAME     clears it
//! ```
//!
//! Each connection has a thread and one request. This interface is only for tests: it has no
//! authentication, and `GOFAIL_HTTP` should name a loopback address.

use std::cell::Cell;
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use http_body_util::{BodyExt as _, Limited};
use hyper::Request;
use hyper::body::Incoming;
use hyper::header::{ALLOW, CONTENT_TYPE};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;

use crate::points::{self, Error, NAMES};

/// Longer headers, or a longer body, end the connection. All failpoints with their terms need a
/// fraction of this.
const REQUEST_BYTES_MAX: usize = 64 << 10;

/// A connection is closed after this time, so that an idle client does not keep a thread for good.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Sets the failpoints in `GOFAIL_FAILPOINTS`, and serves HTTP on the address in `GOFAIL_HTTP`.
/// Exits if one of them is invalid, as a program with gofail does.
pub fn start() {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    if let Some(text) = variable("GOFAIL_FAILPOINTS") {
        let list = parse_list(&text).unwrap_or_else(|error| {
            exit(&format!("GOFAIL_FAILPOINTS: fail to parse failpoint: {error}"))
        });
        for (name, terms) in list {
            if let Err(error) = points::set(name, terms) {
                eprintln!("GOFAIL_FAILPOINTS: ignored {name}={terms}: {error}");
            }
        }
    }
    if let Some(address) = variable("GOFAIL_HTTP") {
        let listener = TcpListener::bind(&address).unwrap_or_else(|error| {
            exit(&format!("GOFAIL_HTTP: cannot listen on {address}: {error}"))
        });
        std::thread::spawn(move || serve(&listener));
    }
}

fn exit(message: &str) -> ! {
    eprintln!("{message}");
    std::process::exit(1)
}

/// Serves requests until the process ends.
pub(crate) fn serve(listener: &TcpListener) {
    for stream in listener.incoming().flatten() {
        std::thread::spawn(move || {
            // The client has closed the connection or sent something else than HTTP.
            let _ = serve_one(stream);
        });
    }
}

fn serve_one(stream: TcpStream) -> Result<(), Failure> {
    // A failpoint that this request sets must not end the process before the response is sent. hyper
    // sends it after the service has returned, so the guard lasts as long as the connection.
    let no_crash = &Cell::new(None);
    let service = service_fn(move |request: Request<Incoming>| async move {
        let (head, body) = request.into_parts();
        let body = Limited::new(body, REQUEST_BYTES_MAX).collect().await?.to_bytes();
        let body = std::str::from_utf8(&body)?;
        no_crash.set(Some(points::delay_crashes()));
        let Response { status, text, allow } =
            respond(head.method.as_str(), &head.uri.to_string(), body);
        let mut response = hyper::Response::builder()
            .status(status)
            .header(CONTENT_TYPE, "text/plain; charset=utf-8");
        if let Some(allow) = allow {
            response = response.header(ALLOW, allow);
        }
        Ok::<_, Failure>(response.body(text)?)
    });
    stream.set_nonblocking(true)?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let connection = http1::Builder::new()
            .keep_alive(false)
            .half_close(true)
            .max_buf_size(REQUEST_BYTES_MAX)
            .title_case_headers(true)
            .serve_connection(TokioIo::new(tokio::net::TcpStream::from_std(stream)?), service);
        Ok(tokio::time::timeout(REQUEST_TIMEOUT, connection).await??)
    })
}

#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) text: String,
    pub(crate) allow: Option<&'static str>,
}

impl Response {
    fn new(status: u16, text: String) -> Response {
        Response { status, text, allow: None }
    }

    /// As Go's `http.Error`.
    fn error(status: u16, text: &str) -> Response {
        Response::new(status, format!("{text}\n"))
    }

    fn done(result: Result<(), String>) -> Response {
        match result {
            Ok(()) => Response::new(204, String::new()),
            Err(text) => Response::error(400, &text),
        }
    }
}

/// Responses have the status codes and texts of gofail 0.2.0.
pub(crate) fn respond(method: &str, target: &str, body: &str) -> Response {
    let Some(name) = target.strip_prefix('/') else {
        return Response::error(400, "malformed request URI");
    };
    match method {
        "PUT" if name.eq_ignore_ascii_case("failpoints") => Response::done(set_all(body)),
        "PUT" => Response::done(set(name, body)),
        "GET" if name.is_empty() => {
            let line = |name: &&str| {
                let (terms, _) = points::status(name).unwrap_or_default();
                format!("{name}={terms}\n")
            };
            Response::new(200, NAMES.iter().map(line).collect())
        }
        "GET" => get(name),
        "DELETE" => Response::done(
            points::clear(name).map_err(|error| format!("failed to delete failpoint {error}")),
        ),
        _ => Response { allow: Some("PUT"), ..Response::error(405, "Method not allowed") },
    }
}

fn get(name: &str) -> Response {
    let failed = |error: Error| format!("failed to GET: {error}");
    if let Some(name) = name.strip_suffix("/count") {
        return match points::status(name) {
            Ok((_, count)) => Response::new(200, count.to_string()),
            Err(error @ Error::Unknown) => Response::error(404, &failed(error)),
            Err(error) => Response::error(500, &failed(error)),
        };
    }
    match points::status(name) {
        Ok((terms, _)) => Response::new(200, format!("{terms}\n")),
        // gofail writes the empty status after the error.
        Err(error) => Response::error(404, &format!("{}\n", failed(error))),
    }
}

fn set(name: &str, terms: &str) -> Result<(), String> {
    points::set(name, terms).map_err(|error| format!("fail to set failpoint: {error}"))
}

fn set_all(body: &str) -> Result<(), String> {
    let list = parse_list(body).map_err(|error| format!("fail to parse failpoint: {error}"))?;
    list.into_iter().try_for_each(|(name, terms)| set(name, terms))
}

/// Parses `NAME=TERMS;NAME=TERMS`.
fn parse_list(text: &str) -> Result<Vec<(&str, &str)>, String> {
    text.split(';')
        .filter(|setting| !setting.is_empty())
        .map(|setting| match setting.split_once('=') {
            Some((name, terms)) if !terms.contains('=') => Ok((name, terms)),
            _ => Err(format!("bad failpoint {setting:?}")),
        })
        .collect()
}
