//! `quorate-operator check URL`: whether an operator is ready. For `helm test`, in an image that
//! has no other program.

use std::io;
use std::time::{Duration, Instant};

use client::Page;
use tokio::net::TcpStream;

/// A newly installed operator fills its caches first.
const READY_WITHIN: Duration = Duration::from_secs(60);

const PAUSE: Duration = Duration::from_secs(1);

const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// Sends requests until the response is 200.
///
/// # Errors
/// The URL is invalid, or the last response when the time is over.
pub fn check(url: &str) -> Result<(), String> {
    let Some((host, path)) = split(url) else {
        return Err(format!("{url:?} is not a valid URL, expected http://HOST:PORT/PATH"));
    };
    let end = Instant::now() + READY_WITHIN;
    loop {
        let Err(complaint) = ask(host, &path) else {
            return Ok(());
        };
        if Instant::now() >= end {
            return Err(format!("{url} is not ready: {complaint}"));
        }
        std::thread::sleep(PAUSE);
    }
}

/// `HOST:PORT` and `/PATH` of a plain URL.
fn split(url: &str) -> Option<(&str, String)> {
    let rest = url.strip_prefix("http://")?;
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
    let port: Result<u16, _> = host.rsplit_once(':')?.1.parse();
    port.is_ok().then(|| (host, format!("/{path}")))
}

fn ask(host: &str, path: &str) -> Result<(), String> {
    match status(host, path).map_err(|error| error.to_string())? {
        200 => Ok(()),
        other => Err(format!("the response has status {other}, expected 200")),
    }
}

fn status(host: &str, path: &str) -> io::Result<u16> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let page = async { Page::get_start(TcpStream::connect(host).await?, host, path, 0).await };
        let late = |_| io::Error::other(format!("no response within {ANSWER_WITHIN:?}"));
        Ok(tokio::time::timeout(ANSWER_WITHIN, page).await.map_err(late)??.status)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    /// Answers one request.
    fn server(answer: &'static str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("its address").to_string();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("a caller");
            // Reads the whole request: closing a socket with unread bytes resets the connection.
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                let mut byte = [0];
                stream.read_exact(&mut byte).expect("a request");
                request.extend(byte);
            }
            let _ = stream.write_all(answer.as_bytes());
        });
        address
    }

    #[test]
    fn only_200_is_ready() {
        assert_eq!(ask(&server("HTTP/1.1 200 OK\r\n\r\nok"), "/readyz"), Ok(()));
        let busy = ask(&server("HTTP/1.1 503 Service Unavailable\r\n\r\n"), "/readyz");
        assert_eq!(busy, Err("the response has status 503, expected 200".to_owned()));
        assert!(ask(&server(""), "/").is_err());
    }

    #[test]
    fn a_url_has_a_host_and_a_port() {
        assert_eq!(split("http://a.b:80/x/y"), Some(("a.b:80", "/x/y".to_owned())));
        assert_eq!(split("http://a:80"), Some(("a:80", "/".to_owned())));
        for wrong in ["a:80", "https://a:80/", "http://a/x", "http://a:port/"] {
            assert_eq!(split(wrong), None, "{wrong}");
        }
    }
}
