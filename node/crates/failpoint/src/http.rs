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

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use crate::points::{self, Error, NAMES};

/// A longer request ends the connection. All failpoints with their terms need a fraction of this.
const REQUEST_BYTES_MAX: u64 = 64 << 10;

/// Timeout of reads and writes, so that an idle client does not keep a thread for good.
const IO_TIMEOUT: Duration = Duration::from_secs(10);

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
            let _ = serve_one(&stream);
        });
    }
}

fn serve_one(stream: &TcpStream) -> std::io::Result<()> {
    stream.set_read_timeout(Some(IO_TIMEOUT))?;
    stream.set_write_timeout(Some(IO_TIMEOUT))?;
    let mut reader = BufReader::new(stream.take(REQUEST_BYTES_MAX));
    let mut line = String::new();
    reader.read_line(&mut line)?;
    let mut words = line.split_whitespace();
    let method = words.next().unwrap_or_default().to_owned();
    let target = words.next().unwrap_or_default().to_owned();
    let mut body_bytes = 0;
    loop {
        line.clear();
        reader.read_line(&mut line)?;
        let Some((name, value)) = line.split_once(':') else {
            break;
        };
        if name.eq_ignore_ascii_case("content-length") {
            body_bytes = value.trim().parse().unwrap_or(0);
        }
    }
    let mut body = String::new();
    reader.take(body_bytes).read_to_string(&mut body)?;
    if (body.len() as u64) < body_bytes {
        return Err(std::io::ErrorKind::UnexpectedEof.into());
    }
    points::without_crash(|| {
        let Response { status, text, allow } = respond(&method, &target, &body);
        let allow = allow.map_or(String::new(), |allow| format!("Allow: {allow}\r\n"));
        let length = match status {
            204 => String::new(),
            _ => format!("Content-Length: {}\r\n", text.len()),
        };
        let response = format!(
            "HTTP/1.1 {status} {}\r\nContent-Type: text/plain; charset=utf-8\r\n{allow}{length}Connection: close\r\n\r\n{text}",
            reason(status)
        );
        let mut stream = stream;
        stream.write_all(response.as_bytes())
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

fn reason(status: u16) -> &'static str {
    match status {
        200 => "OK",
        204 => "No Content",
        400 => "Bad Request",
        404 => "Not Found",
        405 => "Method Not Allowed",
        _ => "Internal Server Error",
    }
}
