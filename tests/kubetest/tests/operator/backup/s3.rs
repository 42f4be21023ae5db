//! An S3 server, versitygw, whose objects are plain files.
//!
//! ```text
//! client ─▶ TCP proxy that injects faults ─▶ front with a provider's rules (without TLS) ─▶ versitygw
//! ```

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tempfile::TempDir;
use testkit::pki::{Authority, Request};
use testkit::{Process, eventually, ports, report_skipped_test, tool};

use super::rules::Front;
use super::tool::spawn;
use crate::cluster::STEP;

pub(super) const BUCKET: &str = "backups";
/// Requests to hosts in this domain have the bucket in the host name.
pub(super) const DOMAIN: &str = "s3.invalid";
pub(super) const CREDENTIALS: [(&str, &str); 2] =
    [("AWS_ACCESS_KEY_ID", "quorate"), ("AWS_SECRET_ACCESS_KEY", "secret-of-the-test")];

/// The position in a connection at which faults of large objects happen.
const MIDDLE: usize = 1 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    None,
    /// This many more uploads are interrupted.
    CutUploads(u32),
    CutDownloads(u32),
    /// The next download is interrupted, and so is each request to continue one.
    BreakDownloads,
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
    pub front: Front,
    proxy: Proxy,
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
        let objects = dir.path().join("objects");
        let metadata = dir.path().join("metadata");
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
        let server = spawn(command.args(["posix", "--sidecar"]).args([metadata, objects]));
        eventually("the S3 server", STEP, || {
            TcpStream::connect(&address).map_err(|error| error.to_string())
        });
        let front = Front::start(address.clone(), dir.path().join("objects").join(BUCKET));
        let proxy = Proxy::start(match scheme {
            "http" => front.address.clone(),
            _ => address.clone(),
        });
        Some(Self {
            url: format!("{scheme}://{}", proxy.address),
            direct_url: format!("{scheme}://{address}"),
            authority,
            front,
            proxy,
            _server: server,
            dir,
        })
    }

    /// Returns the previous fault.
    pub(super) fn inject(&self, fault: Fault) -> Fault {
        self.proxy.inject(fault)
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
        let entries = walkdir::WalkDir::new(&root).sort_by_file_name().into_iter().flatten();
        let files =
            entries.filter(|entry| entry.file_type().is_file()).map(|entry| entry.into_path());
        files
            .filter(|file| file.to_string_lossy()[root.as_os_str().len()..].contains(part))
            .collect()
    }
}

/// A TCP proxy for a store or a member.
pub(super) struct Proxy {
    pub address: String,
    faults: Arc<Faults>,
}

struct Faults {
    current: Mutex<Fault>,
    stalled_connections: AtomicUsize,
}

impl Proxy {
    pub(super) fn start(server: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
        let address = listener.local_addr().expect("it is bound").to_string();
        let faults = Arc::new(Faults {
            current: Mutex::new(Fault::None),
            stalled_connections: AtomicUsize::new(0),
        });
        let shared = Arc::clone(&faults);
        std::thread::spawn(move || proxy(&listener, &server, &shared));
        Self { address, faults }
    }

    /// Returns the previous fault.
    pub(super) fn inject(&self, fault: Fault) -> Fault {
        let current = self.faults.current.lock();
        std::mem::replace(&mut current.expect("the mutex is not poisoned"), fault)
    }

    pub(super) fn until_stalled(&self) {
        eventually("a stalled connection", STEP, || {
            let count = self.faults.stalled_connections.load(Ordering::Relaxed);
            (count > 0).then_some(()).ok_or_else(String::new)
        });
    }
}

fn proxy(listener: &TcpListener, address: &str, fault: &Arc<Faults>) -> io::Result<()> {
    loop {
        let client = listener.accept()?.0;
        let server = TcpStream::connect(address)?;
        for (from, to, is_request) in [(&client, &server, true), (&server, &client, false)] {
            let from = from.try_clone()?;
            let to = to.try_clone()?;
            let fault = Arc::clone(fault);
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
    faults: &Faults,
) -> io::Result<()> {
    const DATE: &[u8] = b"x-amz-date: ";
    let fault = || faults.current.lock().expect("the mutex is not poisoned");
    let mut buffer = vec![0; 64 << 10];
    let mut total = 0;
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
            (Fault::BreakDownloads, false) if is_middle || bytes.starts_with(b"HTTP/1.1 206") => {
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
        let stall = if is_request { Fault::Stall } else { Fault::StallDownloads };
        if is_middle && *fault() == stall {
            faults.stalled_connections.fetch_add(1, Ordering::Relaxed);
            while *fault() == stall {
                std::thread::sleep(Duration::from_millis(20));
            }
            faults.stalled_connections.fetch_sub(1, Ordering::Relaxed);
        }
        to.write_all(bytes)?;
    }
    from.write_all(
        b"HTTP/1.1 507 Insufficient Storage\r\nContent-Length: 0\r\nConnection: close\r\n\r\n",
    )?;
    io::copy(&mut from, &mut io::sink()).map(|_| ())
}
