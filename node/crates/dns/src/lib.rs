//! A DNS client for SRV records, and for all names of an address. The resolver of the C library does
//! not return them.
//!
//! It queries the name servers of `/etc/resolv.conf` in their order, over UDP, and over TCP if the
//! response was truncated. The crate `domain` encodes and decodes the messages. Addresses of hosts
//! come from the C library's resolver.
#![forbid(unsafe_code)]

#[cfg(test)]
mod fuzz;

use std::hash::{BuildHasher as _, RandomState};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use domain::base::iana::Rcode;
use domain::base::wire::ParseError;
use domain::base::{Message, MessageBuilder, Name, Rtype};
use domain::rdata::{Ptr, Srv};
use resolv_conf::Config;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::time::timeout;

const RESOLV_CONF: &str = "/etc/resolv.conf";

const HOSTS: &str = "/etc/hosts";

const PORT: u16 = 53;

/// Largest UDP response without EDNS (RFC 1035). A server truncates longer ones, and the query is
/// repeated over TCP.
const UDP_BYTES_MAX: usize = 512;

/// The host and port of an SRV record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// Without the final dot.
    pub host: String,
    pub port: u16,
}

/// Returns the SRV records of a name; at least one.
///
/// # Errors
/// The text names the server and what it has responded.
pub async fn lookup_srv(name: &str) -> Result<Vec<Target>, String> {
    let config = read_config().await?;
    let mut first_error = None;
    for name in candidates(&config, name) {
        match lookup_at(&config, &name, Rtype::SRV, targets).await {
            Ok(targets) => return Ok(targets),
            Err(reason) => {
                first_error.get_or_insert(reason);
            }
        }
    }
    Err(first_error.unwrap_or_else(|| format!("{name:?} is not a domain name")))
}

/// Returns the names of an address; at least one, without the final dot. As in Go, they come from
/// `/etc/hosts`, or from the PTR records if that file has none.
///
/// # Errors
/// The text names the server and what it has responded.
pub async fn lookup_names(address: IpAddr) -> Result<Vec<String>, String> {
    let hosts = read_file(HOSTS).await.unwrap_or_default();
    let names = names_in_hosts(&String::from_utf8_lossy(&hosts), address);
    if !names.is_empty() {
        return Ok(names);
    }
    let name = Name::<Vec<u8>>::reverse_from_addr(address)
        .map_err(|error| format!("{address} has no name for a query: {error}"))?;
    lookup_at(&read_config().await?, &name.to_string(), Rtype::PTR, names_in).await
}

fn names_in_hosts(text: &str, address: IpAddr) -> Vec<String> {
    let lines = text.lines().filter_map(|line| {
        let line = line.split('#').next().unwrap_or_default();
        let mut words = line.split_whitespace();
        let found: IpAddr = words.next()?.parse().ok()?;
        (found == address).then_some(words)
    });
    let names = lines.flatten();
    names.map(|name| name.trim_end_matches('.').to_owned()).collect()
}

/// Reads on another thread, because the caller also serves peers. A file system that hangs occupies
/// only one thread of the pool: the permit is returned when the read has ended.
async fn read_file(path: &'static str) -> std::io::Result<Vec<u8>> {
    static READS: Semaphore = Semaphore::const_new(1);
    let permit = READS.acquire().await;
    let read = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        std::fs::read(path)
    });
    read.await?
}

async fn read_config() -> Result<Config, String> {
    match read_file(RESOLV_CONF).await {
        // As in the C library, invalid lines are ignored.
        Ok(text) => Ok(Config::parse_with_errors(&text).0),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Config::new()),
        Err(error) => Err(format!("cannot read {RESOLV_CONF}: {error}")),
    }
}

/// The names to query: with the search domains of the host, and first without them if the name has
/// enough dots.
fn candidates(config: &Config, name: &str) -> Vec<String> {
    if name.ends_with('.') {
        return vec![name.to_owned()];
    }
    let searched = config
        .get_last_search_or_domain()
        .filter(|domain| *domain != ".")
        .map(|domain| format!("{name}.{domain}"));
    let mut names: Vec<String> = searched.collect();
    let dots = name.matches('.').count();
    let at = if dots >= config.ndots as usize { 0 } else { names.len() };
    names.insert(at, name.to_owned());
    names
}

/// Queries the servers until one responds.
async fn lookup_at<T>(
    config: &Config,
    name: &str,
    rtype: Rtype,
    read: fn(&Response) -> Result<Vec<T>, Unusable>,
) -> Result<Vec<T>, String> {
    let mut servers: Vec<IpAddr> = config.nameservers.iter().map(IpAddr::from).collect();
    if servers.is_empty() {
        servers.push(Ipv4Addr::LOCALHOST.into());
    }
    let limit = Duration::from_secs(config.timeout.max(1).into());
    let mut last_error = String::new();
    for _ in 0..config.attempts.max(1) {
        for server in &servers {
            let server = SocketAddr::new(*server, PORT);
            // IDs must not be predictable, and the keys of the standard hasher are random.
            let id = RandomState::new().hash_one(name) as u16;
            let query = query(name, rtype, id)?;
            let response = match timeout(limit, exchange(server, &query)).await {
                Ok(Ok(response)) => read(&response),
                Ok(Err(error)) => Err(Unusable::Response(error.to_string())),
                Err(_) => Err(Unusable::Response(format!("no response within {limit:?}"))),
            };
            match response {
                Ok(records) => return Ok(records),
                Err(Unusable::NoRecord) => return Err(format!("{server}: no such host")),
                Err(Unusable::Response(reason)) => last_error = format!("{server}: {reason}"),
            }
        }
    }
    Err(last_error)
}

type Query = Message<Vec<u8>>;

type Response = Message<Vec<u8>>;

fn query(name: &str, rtype: Rtype, id: u16) -> Result<Query, String> {
    let name: Name<Vec<u8>> =
        name.parse().map_err(|error| format!("{name:?} is not a domain name: {error}"))?;
    let mut message = MessageBuilder::new_vec();
    message.header_mut().set_id(id);
    message.header_mut().set_rd(true);
    let mut message = message.question();
    message.push((name, rtype)).map_err(|error| format!("the query is too long: {error}"))?;
    Ok(message.into_message())
}

/// Sends a query and returns the response to it.
async fn exchange(server: SocketAddr, query: &Query) -> std::io::Result<Response> {
    let any: SocketAddr = match server {
        SocketAddr::V4(_) => "0.0.0.0:0",
        SocketAddr::V6(_) => "[::]:0",
    }
    .parse()
    .expect("a valid address");
    let socket = UdpSocket::bind(any).await?;
    socket.connect(server).await?;
    socket.send(query.as_slice()).await?;
    let response = loop {
        let mut bytes = vec![0; UDP_BYTES_MAX];
        let length = socket.recv(&mut bytes).await?;
        bytes.truncate(length);
        // Anything else may be forged: the response is still to come.
        if let Some(response) = response_to(query, bytes) {
            break response;
        }
    };
    if !response.header().tc() {
        return Ok(response);
    }
    let mut stream = TcpStream::connect(server).await?;
    let length = query.as_slice().len() as u16;
    stream.write_all(&length.to_be_bytes()).await?;
    stream.write_all(query.as_slice()).await?;
    let length = stream.read_u16().await?;
    let mut bytes = vec![0; length.into()];
    stream.read_exact(&mut bytes).await?;
    response_to(query, bytes).ok_or_else(|| {
        std::io::Error::new(
            std::io::ErrorKind::InvalidData,
            "the response over TCP does not belong to the query",
        )
    })
}

fn response_to(query: &Query, bytes: Vec<u8>) -> Option<Response> {
    let response = Message::from_octets(bytes).ok()?;
    response.is_answer(query).then_some(response)
}

/// Why a response has no records.
#[derive(Debug, PartialEq, Eq)]
enum Unusable {
    /// The name has no such record; other servers would answer the same.
    NoRecord,
    /// The server has failed, or its response is invalid.
    Response(String),
}

impl From<ParseError> for Unusable {
    fn from(error: ParseError) -> Unusable {
        Unusable::Response(format!("the response is invalid: {error}"))
    }
}

fn check_code(response: &Response) -> Result<(), Unusable> {
    match response.header().rcode() {
        Rcode::NOERROR => Ok(()),
        Rcode::NXDOMAIN => Err(Unusable::NoRecord),
        code => Err(Unusable::Response(format!("the server has answered {code}"))),
    }
}

fn at_least_one<T>(records: Vec<T>) -> Result<Vec<T>, Unusable> {
    if records.is_empty() { Err(Unusable::NoRecord) } else { Ok(records) }
}

/// The SRV records of a response.
fn targets(response: &Response) -> Result<Vec<Target>, Unusable> {
    check_code(response)?;
    let mut targets = Vec::new();
    for record in response.answer()?.limit_to_in::<Srv<_>>() {
        let record = record?;
        let host = record.data().target().to_string();
        // The root as target means that the service does not exist (RFC 2782).
        if !host.is_empty() {
            targets.push(Target { host, port: record.data().port() });
        }
    }
    at_least_one(targets)
}

/// The PTR records of a response.
fn names_in(response: &Response) -> Result<Vec<String>, Unusable> {
    check_code(response)?;
    let mut names = Vec::new();
    for record in response.answer()?.limit_to_in::<Ptr<_>>() {
        names.push(record?.data().ptrdname().to_string());
    }
    at_least_one(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: &str = "_etcd-server._tcp.a.test";

    /// The SRV record `a.test:2380` for the name of the question.
    const RECORD: &[u8] = b"\xc0\x0c\0\x21\0\x01\0\0\0\x3c\0\x0e\0\0\0\0\x09\x4c\x01a\x04test\0";

    /// A response with this answer section.
    fn response(records: u8, answer: &[u8]) -> Vec<u8> {
        let query = query(NAME, Rtype::SRV, 7).expect("a valid name");
        let mut bytes = query.as_slice().to_vec();
        bytes[2] |= 0x80;
        bytes[7] = records;
        bytes.extend_from_slice(answer);
        bytes
    }

    fn read_bytes(bytes: Vec<u8>) -> Result<Vec<Target>, Unusable> {
        let query = query(NAME, Rtype::SRV, 7).expect("a valid name");
        targets(&response_to(&query, bytes).expect("it belongs to the query"))
    }

    #[test]
    fn targets_have_no_final_dot() {
        let target = Target { host: "a.test".to_owned(), port: 2380 };
        let two = [RECORD, RECORD].concat();
        assert_eq!(read_bytes(response(2, &two)), Ok(vec![target.clone(), target]));
        let mut nowhere = RECORD[..18].to_vec();
        nowhere[11] = 7;
        nowhere.push(0);
        assert_eq!(read_bytes(response(1, &nowhere)), Err(Unusable::NoRecord));
        assert_eq!(read_bytes(response(0, &[])), Err(Unusable::NoRecord));
    }

    #[test]
    fn hostile_responses_are_errors() {
        let query = query(NAME, Rtype::SRV, 7).expect("a valid name");
        let good = response(1, RECORD);
        let answer_at = good.len() - RECORD.len();
        // Every shorter response, with and without the right number of records.
        for length in 0..good.len() {
            if let Some(response) = response_to(&query, good[..length].to_vec()) {
                assert!(matches!(targets(&response), Err(Unusable::Response(_))), "{length}");
            }
        }
        // The target refers to itself, to a later position, and beyond the end.
        let target_at = (answer_at + 18) as u8;
        for pointer in [target_at, target_at + 1, 0xff] {
            let mut record = RECORD[..18].to_vec();
            record[11] = 8;
            record.extend([0xc0, pointer]);
            let read = read_bytes(response(1, &record));
            assert!(matches!(read, Err(Unusable::Response(_))), "{pointer}: {read:?}");
        }
        // Any single byte may be wrong: an error or other targets, but no panic.
        for at in 0..good.len() {
            for wrong in [0, 0x3f, 0x40, 0xc0, 0xff] {
                let mut bytes = good.clone();
                bytes[at] = wrong;
                if let Some(response) = response_to(&query, bytes) {
                    let _ = targets(&response);
                }
            }
        }
    }

    #[test]
    fn a_response_to_another_query_is_ignored() {
        let other = query(NAME, Rtype::SRV, 8).expect("a valid name");
        assert!(response_to(&other, response(1, RECORD)).is_none());
        let other = query("_etcd-server._tcp.b.test", Rtype::SRV, 7).expect("a valid name");
        assert!(response_to(&other, response(1, RECORD)).is_none());
    }

    #[test]
    fn search_domains_are_used_as_by_the_c_library() {
        let config = Config::parse("search x.test y.test\noptions ndots:2").expect("valid");
        assert_eq!(candidates(&config, "a.b.c"), ["a.b.c", "a.b.c.x.test", "a.b.c.y.test"]);
        assert_eq!(candidates(&config, "a.b"), ["a.b.x.test", "a.b.y.test", "a.b"]);
        assert_eq!(candidates(&config, "a.b."), ["a.b."]);
        assert_eq!(candidates(&Config::new(), "a.b"), ["a.b"]);
    }

    #[test]
    fn an_address_has_all_names_of_its_records() {
        let address: IpAddr = "10.0.0.7".parse().expect("an address");
        let name = Name::<Vec<u8>>::reverse_from_addr(address).expect("a name");
        assert_eq!(name.to_string(), "7.0.0.10.in-addr.arpa");
        let query = query(&name.to_string(), Rtype::PTR, 7).expect("a valid name");
        let mut bytes = query.as_slice().to_vec();
        bytes[2] |= 0x80;
        bytes[7] = 2;
        for label in *b"ab" {
            bytes.extend(b"\xc0\x0c\0\x0c\0\x01\0\0\0\x3c\0\x08\x01");
            bytes.extend([label]);
            bytes.extend(b"\x04test\0");
        }
        let response = response_to(&query, bytes).expect("it belongs to the query");
        let names = names_in(&response);
        assert_eq!(names, Ok(vec!["a.test".to_owned(), "b.test".to_owned()]));
    }

    #[test]
    fn names_in_the_file_of_hosts_are_found_by_their_address() {
        let text =
            "# 10.0.0.1 x\n10.0.0.1\ta.test a # b\n10.0.0.10 c\n 10.0.0.1 d.\nwrong\n::1 e\n";
        let names = |address: &str| names_in_hosts(text, address.parse().expect("an address"));
        assert_eq!(names("10.0.0.1"), ["a.test", "a", "d"]);
        assert_eq!(names("::1"), ["e"]);
        assert_eq!(names("10.0.0.2"), [""; 0]);
    }
}
