//! Peer URLs, and the choice among the URLs of a peer.

use http::Uri;
use http::uri::Authority;

use crate::error::Error;

/// A peer URL: a host with its port, or a unix socket.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PeerUrl {
    is_tls: bool,
    /// The name for which the peer needs a certificate.
    host: String,
    destination: Destination,
    /// The Host header.
    authority: String,
}

/// Where a connection to a peer goes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Destination {
    /// A port of the URL's host.
    Port(u16),
    /// The path of a unix socket.
    Unix(String),
}

impl PeerUrl {
    pub(crate) fn parse(text: &str) -> Result<PeerUrl, Error> {
        let bad = |reason| Error::BadUrl { url: text.to_owned(), reason };
        if let Some((scheme @ ("unix" | "unixs"), rest)) = text.trim().split_once(':') {
            return match rest.strip_prefix("//").unwrap_or(rest) {
                "" => Err(bad("the path of the socket is missing")),
                path => Ok(PeerUrl::of_socket(path, scheme == "unixs")),
            };
        }
        let uri: Uri = text.trim().parse().map_err(|_| bad("not a URL"))?;
        let is_tls = match uri.scheme_str() {
            Some("http") => false,
            Some("https") => true,
            Some(_) => return Err(bad("unknown scheme")),
            None => return Err(bad("the scheme is missing")),
        };
        if !matches!(uri.path(), "" | "/") || uri.query().is_some() {
            return Err(bad("it has a path"));
        }
        let authority = uri.authority().ok_or_else(|| bad("the host is missing"))?;
        let port = authority.port_u16().ok_or_else(|| bad("the port is missing"))?;
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        if host.is_empty() {
            return Err(bad("the host is missing"));
        }
        Ok(PeerUrl {
            is_tls,
            host,
            destination: Destination::Port(port),
            authority: authority.as_str().to_owned(),
        })
    }

    /// etcd's sockets are files with the name `host:port` in the working directory. Any other path
    /// has the host `localhost`.
    fn of_socket(path: &str, is_tls: bool) -> PeerUrl {
        let named = path.parse::<Authority>().ok();
        let named = named.filter(|name| name.port().is_some() && !name.host().is_empty());
        let authority = named.unwrap_or_else(|| Authority::from_static("localhost"));
        PeerUrl {
            is_tls,
            host: authority.host().trim_matches(['[', ']']).to_owned(),
            destination: Destination::Unix(path.to_owned()),
            authority: authority.as_str().to_owned(),
        }
    }

    pub(crate) fn is_tls(&self) -> bool {
        self.is_tls
    }

    pub(crate) fn is_unix(&self) -> bool {
        matches!(self.destination, Destination::Unix(_))
    }

    pub(crate) fn host(&self) -> &str {
        &self.host
    }

    pub(crate) fn destination(&self) -> &Destination {
        &self.destination
    }

    pub(crate) fn authority(&self) -> &str {
        &self.authority
    }

    /// The URL with a path, for error texts.
    pub(crate) fn with(&self, path: &str) -> String {
        let secure = if self.is_tls { "s" } else { "" };
        match &self.destination {
            Destination::Port(_) => format!("http{secure}://{}{path}", self.authority),
            Destination::Unix(socket) => format!("unix{secure}://{socket}{path}"),
        }
    }
}

/// Parses the URLs of a member. Invalid ones are skipped with a warning; an error is returned if
/// all are invalid.
pub(crate) fn parse_all(texts: &[String]) -> Result<Vec<PeerUrl>, Error> {
    let mut urls = Vec::with_capacity(texts.len());
    let mut first_error = Error::NoUrl { what: "a peer" };
    for text in texts.iter().rev() {
        match PeerUrl::parse(text) {
            Ok(url) => urls.push(url),
            Err(error) => {
                tracing::warn!(%error, "skipped a peer URL");
                first_error = error;
            }
        }
    }
    urls.reverse();
    if urls.is_empty() {
        return Err(first_error);
    }
    Ok(urls)
}

/// The URLs of one peer. One is used until it fails, then the next.
#[derive(Debug)]
pub(crate) struct Picker {
    urls: Vec<PeerUrl>,
    picked: usize,
}

impl Picker {
    /// `urls` must not be empty; [`parse_all`] returns at least one.
    pub(crate) fn new(urls: Vec<PeerUrl>) -> Picker {
        assert!(!urls.is_empty(), "a peer without URLs");
        Picker { urls, picked: 0 }
    }

    pub(crate) fn urls(&self) -> &[PeerUrl] {
        &self.urls
    }

    pub(crate) fn is_of(&self, urls: &[PeerUrl]) -> bool {
        self.urls == urls
    }

    pub(crate) fn pick(&self) -> PeerUrl {
        self.urls[self.picked].clone()
    }

    /// `url` failed: use the next, unless another failure moved on already.
    pub(crate) fn failed(&mut self, url: &PeerUrl) {
        if self.urls[self.picked] == *url {
            self.picked = (self.picked + 1) % self.urls.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_read_strictly() {
        let url = PeerUrl::parse("http://10.0.0.1:2380").unwrap();
        assert_eq!(url.host(), "10.0.0.1");
        assert_eq!(url.destination(), &Destination::Port(2380));
        assert_eq!(url.with("/raft"), "http://10.0.0.1:2380/raft");
        let secure = PeerUrl::parse("https://10.0.0.1:2380").unwrap();
        assert!(secure.is_tls() && !url.is_tls());
        assert_eq!(secure.with("/raft"), "https://10.0.0.1:2380/raft");
        assert_eq!(PeerUrl::parse("http://[::1]:2380/").unwrap().host(), "::1");
        for (bad, words) in [
            ("10.0.0.1:2380", "scheme"),
            ("http://10.0.0.1", "port"),
            ("http://10.0.0.1:2380/x", "path"),
            ("unix://", "path"),
            ("ftp://10.0.0.1:2380", "scheme"),
            ("", "URL"),
        ] {
            let text = PeerUrl::parse(bad).unwrap_err().to_string();
            assert!(text.contains(words) && text.contains(bad), "{text}");
        }
    }

    #[test]
    fn a_unix_url_is_the_path_of_a_socket() {
        for (text, path, host, is_tls) in [
            ("unix://node1:2380", "node1:2380", "node1", false),
            ("unixs://127.0.0.1:1", "127.0.0.1:1", "127.0.0.1", true),
            ("unixs:///run/a b.sock", "/run/a b.sock", "localhost", true),
            ("unix:peer.sock", "peer.sock", "localhost", false),
        ] {
            let url = PeerUrl::parse(text).unwrap();
            assert_eq!(url.destination(), &Destination::Unix(path.to_owned()));
            assert_eq!((url.host(), url.is_tls()), (host, is_tls), "{text}");
        }
    }

    #[test]
    fn a_failed_url_is_replaced_by_the_next_once() {
        let urls = ["http://a:1", "http://b:1"].map(str::to_owned);
        let mut picker = Picker::new(parse_all(&urls).unwrap());
        let first = picker.pick();
        picker.failed(&first);
        let second = picker.pick();
        assert_ne!(first, second);
        picker.failed(&first);
        assert_eq!(picker.pick(), second, "a late failure of the first does not skip the second");
        picker.failed(&second);
        assert_eq!(picker.pick(), first);
    }

    #[test]
    fn an_invalid_url_among_valid_ones_is_skipped() {
        let urls = ["http://a:1", "ftp://b:1", "http://c:1"].map(str::to_owned);
        assert_eq!(parse_all(&urls).unwrap().len(), 2);
        assert!(parse_all(&urls[1..2]).is_err());
        assert!(parse_all(&[]).is_err());
    }
}
