//! A fake peer with predefined responses.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};

pub(crate) struct Fake {
    pub url: String,
}

impl Fake {
    /// Serves `/members`, `/version` and `/raft/probing` until the test process ends. `FAKE` in
    /// `members` stands for the URL of the fake itself.
    pub(super) fn start(members: &str, version: &str, now: &str) -> Fake {
        let url = format!("http://127.0.0.1:{}", testkit::ports::free());
        Fake::start_at(&url, members, version, now)
    }

    /// Like [`Fake::start`], at a given URL.
    pub(crate) fn start_at(url: &str, members: &str, version: &str, now: &str) -> Fake {
        Fake::serve(url, members, version, now, false)
    }

    /// Like [`Fake::start`], in a cluster whose downgrade is enabled.
    pub(super) fn downgrading(members: &str, version: &str) -> Fake {
        let url = format!("http://127.0.0.1:{}", testkit::ports::free());
        Fake::serve(&url, members, version, "", true)
    }

    fn serve(url: &str, members: &str, version: &str, now: &str, is_downgrading: bool) -> Fake {
        let listener =
            TcpListener::bind(url.trim_start_matches("http://")).expect("the port is free");
        let url = url.to_owned();
        let responses = [
            ("/members ", members.replace("FAKE", &url)),
            ("/version ", version.to_owned()),
            ("/raft/probing ", format!(r#"{{"OK":true,"Now":"{now}"}}"#)),
            ("/downgrade/enabled ", is_downgrading.to_string()),
        ];
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let _ = respond(stream, &responses);
            }
        });
        Fake { url }
    }
}

fn respond(stream: TcpStream, responses: &[(&str, String)]) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream);
    let mut first = String::new();
    reader.read_line(&mut first)?;
    let mut line = String::new();
    while reader.read_line(&mut line)? > 2 {
        line.clear();
    }
    let found = responses.iter().find(|(path, _)| first.contains(path));
    let body = found.map_or("", |(_, body)| body);
    let status = if found.is_some() { "200 OK" } else { "404 Not Found" };
    let mut stream = reader.into_inner();
    write!(
        stream,
        "HTTP/1.1 {status}\r\nX-Etcd-Cluster-ID: abc\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    )
}
