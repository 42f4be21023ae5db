//! `--log-outputs=systemd/journal`: log lines as datagrams in journald's native protocol.

use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::Path;

use tracing::Level;

/// The name in `--log-outputs`.
pub(crate) const OUTPUT: &str = "systemd/journal";

pub(crate) const SOCKET: &str = "/run/systemd/journal/socket";

pub(crate) struct Journal {
    socket: UnixDatagram,
    /// The name under which the program was started, for `journalctl --identifier`.
    identifier: String,
}

impl Journal {
    /// Fails if no journal listens, as etcd does.
    pub(crate) fn open() -> io::Result<Journal> {
        UnixDatagram::unbound()?.connect(SOCKET)?;
        // Not connected, so that it outlives a restart of journald.
        let socket = UnixDatagram::unbound()?;
        let program = std::env::args_os().next().unwrap_or_default();
        let name = Path::new(&program).file_name().unwrap_or_default();
        let identifier = name.to_string_lossy().into_owned();
        Ok(Journal { socket, identifier })
    }

    /// Waits while the journal is busy. Fails if it is down, or if the line exceeds the size of a datagram.
    pub(crate) fn send(&self, level: Level, package: &str, line: &str) -> io::Result<()> {
        let priority = match level {
            Level::ERROR => "3",
            Level::WARN => "4",
            Level::INFO => "6",
            _ => "7",
        };
        let mut datagram = Vec::new();
        for (name, value) in [
            ("PRIORITY", priority),
            ("SYSLOG_IDENTIFIER", &self.identifier),
            ("PACKAGE", package),
            ("MESSAGE", line),
        ] {
            datagram.extend(name.as_bytes());
            if value.contains('\n') {
                datagram.push(b'\n');
                datagram.extend((value.len() as u64).to_le_bytes());
            } else {
                datagram.push(b'=');
            }
            datagram.extend(value.as_bytes());
            datagram.push(b'\n');
        }
        self.socket.send_to(&datagram, SOCKET).map(drop)
    }
}
