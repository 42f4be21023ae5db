//! A small DNS server for members that use `--discovery-srv`, or compare names with addresses.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::sync::Arc;

/// Types of records.
const A: u16 = 1;
const PTR: u16 = 12;
const SRV: u16 = 33;

/// The offset of the first question, behind the header.
const QUESTION: usize = 12;

/// Records by name and type. All addresses are 127.0.0.1.
#[derive(Default)]
pub(crate) struct Zone {
    records: BTreeMap<(String, u16), Vec<Vec<u8>>>,
    /// Whether all SRV records are sent only over TCP.
    pub truncates: bool,
}

impl Zone {
    /// Adds a host with an address.
    pub(crate) fn host(mut self, name: &str) -> Zone {
        let records = self.records.entry((name.to_owned(), A)).or_default();
        records.push(vec![127, 0, 0, 1]);
        self
    }

    /// Adds an SRV record for a host and port.
    pub(crate) fn srv(mut self, name: &str, host: &str, port: u16) -> Zone {
        let mut data = vec![0, 0, 0, 0];
        data.extend(port.to_be_bytes());
        data.extend(encode(host));
        let records = self.records.entry((name.to_owned(), SRV)).or_default();
        records.push(data);
        self
    }

    /// Adds a name of the address 127.0.0.1.
    pub(crate) fn pointer(mut self, host: &str) -> Zone {
        let name = "1.0.0.127.in-addr.arpa".to_owned();
        self.records.entry((name, PTR)).or_default().push(encode(host));
        self
    }

    /// Serves the zone until the test process ends. Returns the launcher of members that use this
    /// server: in a mount namespace, so that etcd can use it, too. Returns `None` without the
    /// permission to do that, or to listen on port 53.
    pub(crate) fn serve(self, dir: &Path) -> Option<Vec<String>> {
        let address = testkit::ports::address();
        let udp = UdpSocket::bind((address.as_str(), 53)).ok()?;
        let tcp = TcpListener::bind((address.as_str(), 53)).ok()?;
        let file = dir.join(format!("resolv-{address}.conf"));
        std::fs::write(&file, format!("nameserver {address}\n")).expect("a directory of the test");
        let script = "mount --bind \"$0\" /etc/resolv.conf && exec \"$@\"";
        let file = file.display().to_string();
        let launcher = ["unshare", "--mount", "sh", "-c", script, &file].map(str::to_owned);
        let works = testkit::launch(&launcher, Path::new("true")).status();
        if !works.is_ok_and(|status| status.success()) {
            return None;
        }
        let zone = Arc::new(self);
        let same = zone.clone();
        std::thread::spawn(move || {
            let mut query = [0; 512];
            while let Ok((length, client)) = udp.recv_from(&mut query) {
                let response = zone.respond(&query[..length], zone.truncates);
                let _ = udp.send_to(&response, client);
            }
        });
        std::thread::spawn(move || {
            for stream in tcp.incoming().flatten() {
                let _ = same.respond_over_tcp(stream);
            }
        });
        Some(launcher.to_vec())
    }

    fn respond_over_tcp(&self, mut stream: TcpStream) -> std::io::Result<()> {
        let mut length = [0; 2];
        stream.read_exact(&mut length)?;
        let mut query = vec![0; u16::from_be_bytes(length).into()];
        stream.read_exact(&mut query)?;
        let response = self.respond(&query, false);
        stream.write_all(&(response.len() as u16).to_be_bytes())?;
        stream.write_all(&response)
    }

    fn respond(&self, query: &[u8], truncates: bool) -> Vec<u8> {
        const TRUNCATED: u8 = 2;
        const NO_SUCH_NAME: u8 = 3;
        let mut labels = Vec::new();
        let mut at = QUESTION;
        while query[at] != 0 {
            let end = at + 1 + usize::from(query[at]);
            labels.push(String::from_utf8_lossy(&query[at + 1..end]).to_lowercase());
            at = end;
        }
        let kind = u16::from_be_bytes([query[at + 1], query[at + 2]]);
        let name = labels.join(".");
        let exists = self.records.keys().any(|(known, _)| *known == name);
        let records = self.records.get(&(name, kind)).map_or(&[][..], Vec::as_slice);
        let truncates = truncates && kind == SRV;
        let records = if truncates { &[][..] } else { records };

        let mut response = query[..2].to_vec();
        // A response of an authoritative server that also answers recursive queries.
        response.push(0x85 | if truncates { TRUNCATED } else { 0 });
        response.push(0x80 | if exists { 0 } else { NO_SUCH_NAME });
        response.extend([0, 1, 0, records.len() as u8, 0, 0, 0, 0]);
        response.extend(&query[QUESTION..at + 5]);
        for data in records {
            response.extend([0xc0, QUESTION as u8]);
            response.extend(kind.to_be_bytes());
            response.extend([0, 1, 0, 0, 0, 1]);
            response.extend((data.len() as u16).to_be_bytes());
            response.extend(data);
        }
        response
    }
}

fn encode(host: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    for label in host.split('.') {
        bytes.push(label.len() as u8);
        bytes.extend(label.as_bytes());
    }
    bytes.push(0);
    bytes
}
