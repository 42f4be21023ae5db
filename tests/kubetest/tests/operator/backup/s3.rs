//! An S3 server, versitygw, behind a TCP proxy that injects faults. Its objects are plain files.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tempfile::TempDir;
use testkit::pki::{Authority, Request};
use testkit::{eventually, ports, report_skipped_test, tool};

use super::tool::Process;
use crate::cluster::STEP;

pub(super) const BUCKET: &str = "backups";
/// Requests to hosts in this domain have the bucket in the host name.
pub(super) const DOMAIN: &str = "s3.invalid";
pub(super) const CREDENTIALS: [(&str, &str); 2] = [
    ("AWS_ACCESS_KEY_ID", "quorate"),
    ("AWS_SECRET_ACCESS_KEY", "secret-of-the-test"),
];

/// The position in a connection at which faults of large objects happen.
const MIDDLE: usize = 1 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    None,
    /// This many more uploads are interrupted.
    CutUploads(u32),
    CutDownloads(u32),
    /// Uploads stop in the middle, until the fault is removed.
    Stall,
    StallDownloads,
    /// Every write gets the status 507.
    Full,
    /// Requests seem to come from a client whose clock is some hours off.
    Skew,
    /// One bit of each download is wrong.
    Flip,
}

pub(super) struct S3 {
    /// Through the proxy.
    pub url: String,
    pub direct_url: String,
    pub authority: Authority,
    fault: Arc<Mutex<Fault>>,
    _server: Process,
    dir: TempDir,
}

impl S3 {
    /// `scheme` is `http` or `https`. Returns `None` if a program is missing.
    pub(super) fn start(test: &str, scheme: &str) -> Option<Self> {
        let Some(program) = tool("etcd").and(tool("versitygw")) else {
            report_skipped_test(test, "etcd or versitygw is missing; run `make tools`");
            return None;
        };
        let dir = tempfile::tempdir().expect("a temporary directory");
        let (objects, metadata) = (dir.path().join("objects"), dir.path().join("metadata"));
        for path in [&objects.join(BUCKET), &metadata] {
            fs::create_dir_all(path).expect("the test directory is writable");
        }
        let address = format!("127.0.0.1:{}", ports::free());
        let authority = Authority::new(dir.path(), "store");
        let mut command = Command::new(program);
        command
            .args(["--quiet", "--port", &address, "--virtual-domain", DOMAIN])
            .stdout(Stdio::null());
        command.args(["--access", CREDENTIALS[0].1, "--secret", CREDENTIALS[1].1]);
        if scheme == "https" {
            let files = authority.issue(&Request::default());
            command.args(["--cert", files.cert(), "--key", files.key()]);
        }
        // Not every file system has extended attributes.
        let server = Process::start(
            command
                .args(["posix", "--sidecar"])
                .args([metadata, objects]),
        );
        eventually("the S3 server", STEP, || {
            TcpStream::connect(&address).map_err(|error| error.to_string())
        });
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let s3 = Self {
            url: format!("{scheme}://{}", listener.local_addr().expect("it is bound")),
            direct_url: format!("{scheme}://{address}"),
            authority,
            fault: Arc::new(Mutex::new(Fault::None)),
            _server: server,
            dir,
        };
        let fault = Arc::clone(&s3.fault);
        std::thread::spawn(move || proxy(&listener, &address, &fault));
        Some(s3)
    }

    /// Returns the previous fault.
    pub(super) fn inject(&self, fault: Fault) -> Fault {
        std::mem::replace(
            &mut self.fault.lock().expect("the mutex is not poisoned"),
            fault,
        )
    }

    /// A directory for other files of the test.
    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(super) fn file(&self, key: &str) -> PathBuf {
        self.dir().join("objects").join(BUCKET).join(key)
    }

    /// The files whose keys contain a text, sorted.
    pub(super) fn files(&self, part: &str) -> Vec<PathBuf> {
        let root = self.file("");
        let entries = walkdir::WalkDir::new(&root)
            .sort_by_file_name()
            .into_iter()
            .flatten();
        let files = entries
            .filter(|entry| entry.file_type().is_file())
            .map(|entry| entry.into_path());
        files
            .filter(|file| file.to_string_lossy()[root.as_os_str().len()..].contains(part))
            .collect()
    }
}

fn proxy(listener: &TcpListener, address: &str, fault: &Arc<Mutex<Fault>>) -> io::Result<()> {
    loop {
        let (client, server) = (listener.accept()?.0, TcpStream::connect(address)?);
        for (from, to, is_request) in [(&client, &server, true), (&server, &client, false)] {
            let (from, to, fault) = (from.try_clone()?, to.try_clone()?, Arc::clone(fault));
            to.set_nodelay(true)?;
            std::thread::spawn(move || {
                // Either side may have closed its connection.
                let _ = forward(&from, &to, is_request, &fault);
                let _ = to.shutdown(Shutdown::Both);
            });
        }
    }
}

fn forward(
    mut from: &TcpStream,
    mut to: &TcpStream,
    is_request: bool,
    fault: &Mutex<Fault>,
) -> io::Result<()> {
    const DATE: &[u8] = b"x-amz-date: ";
    let fault = || fault.lock().expect("the mutex is not poisoned");
    let (mut buffer, mut total) = (vec![0; 64 << 10], 0);
    loop {
        let read = from.read(&mut buffer)?;
        let bytes = &mut buffer[..read];
        let is_middle = (total..total + read).contains(&MIDDLE);
        total += read;
        match (&mut *fault(), is_request) {
            _ if read == 0 => return Ok(()),
            (Fault::CutUploads(left), true) | (Fault::CutDownloads(left), false)
                if is_middle && *left > 0 =>
            {
                *left -= 1;
                return from.shutdown(Shutdown::Both);
            }
            (Fault::Flip, false) if is_middle => bytes[0] ^= 1,
            (Fault::Skew, true) => {
                if let Some(at) = bytes.windows(DATE.len()).position(|part| part == DATE) {
                    let tens_of_hours = &mut bytes[at + DATE.len() + "20261224T".len()];
                    *tens_of_hours = if *tens_of_hours == b'0' { b'1' } else { b'0' };
                }
            }
            (Fault::Full, true) if bytes.starts_with(b"PUT ") => break,
            _ => {}
        }
        let stall = if is_request {
            Fault::Stall
        } else {
            Fault::StallDownloads
        };
        while is_middle && *fault() == stall {
            std::thread::sleep(Duration::from_millis(20));
        }
        to.write_all(bytes)?;
    }
    from.write_all(
        b"HTTP/1.1 507 Insufficient Storage\r\nContent-Length: 0\r\nConnection: close\r\n\r\n",
    )?;
    io::copy(&mut from, &mut io::sink()).map(|_| ())
}
