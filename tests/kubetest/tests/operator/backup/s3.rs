//! An S3 server, versitygw, whose objects are plain files.
//!
//! ```text
//! client ─▶ TCP proxy that injects faults ─▶ front with a provider's rules (without TLS) ─▶ versitygw
//! ```

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use tempfile::TempDir;
use testkit::pki::{Authority, Request};
use testkit::proxy::{ANY_PORT, Chunk, Direction, Proxy, Route, Verdict};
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

const DISK_FULL: &[u8] =
    b"HTTP/1.1 507 Insufficient Storage\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";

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

pub(crate) struct S3 {
    /// Through the proxy.
    pub url: String,
    pub direct_url: String,
    pub authority: Authority,
    pub(super) front: Front,
    proxy: FaultyLink,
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
        let proxy = FaultyLink::start(match scheme {
            "http" => front.address.clone(),
            _ => address.clone(),
        });
        Some(Self {
            url: format!("{scheme}://{}", proxy.address()),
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
    pub(crate) fn dir(&self) -> &Path {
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

/// A proxy with a [`Fault`], in front of a store or a member.
pub(super) struct FaultyLink {
    proxy: Proxy,
    fault: Arc<Mutex<Fault>>,
}

impl FaultyLink {
    pub(super) fn start(server: String) -> Self {
        let fault = Arc::new(Mutex::new(Fault::None));
        let shared = Arc::clone(&fault);
        let proxy = Proxy::start(ANY_PORT, move |_| {
            let fault = Arc::clone(&shared);
            Some(Route::filtered(&server, move |chunk| {
                fault.lock().expect("the mutex is not poisoned").apply(chunk)
            }))
        });
        Self { proxy, fault }
    }

    pub(super) fn address(&self) -> String {
        self.proxy.address().to_string()
    }

    /// Returns the previous fault.
    pub(super) fn inject(&self, fault: Fault) -> Fault {
        std::mem::replace(&mut self.fault.lock().expect("the mutex is not poisoned"), fault)
    }

    pub(super) fn until_stalled(&self) {
        eventually("a stalled connection", STEP, || {
            (self.proxy.held() > 0).then_some(()).ok_or_else(String::new)
        });
    }
}

impl Fault {
    fn apply(&mut self, chunk: &mut Chunk<'_>) -> Verdict {
        use Direction::{ToClient, ToServer};
        const DATE: &[u8] = b"x-amz-date: ";
        let bytes = &mut *chunk.bytes;
        let is_middle = (chunk.offset..chunk.offset + bytes.len()).contains(&MIDDLE);
        match (self, chunk.direction) {
            (Fault::CutUploads(left), ToServer) | (Fault::CutDownloads(left), ToClient)
                if is_middle && *left > 0 =>
            {
                *left -= 1;
                Verdict::Close
            }
            (Fault::BreakDownloads, ToClient)
                if is_middle || bytes.starts_with(b"HTTP/1.1 206") =>
            {
                Verdict::Close
            }
            (Fault::Stall, ToServer) | (Fault::StallDownloads, ToClient) if is_middle => {
                Verdict::Hold
            }
            (Fault::Full, ToServer) if bytes.starts_with(b"PUT ") => Verdict::Reply(DISK_FULL),
            (Fault::Flip, ToClient) if is_middle => {
                bytes[0] ^= 1;
                Verdict::Forward
            }
            (Fault::Skew, ToServer) => {
                if let Some(at) = bytes.windows(DATE.len()).position(|part| part == DATE) {
                    let tens_of_hours = &mut bytes[at + DATE.len() + "20261224T".len()];
                    *tens_of_hours = if *tens_of_hours == b'0' { b'1' } else { b'0' };
                }
                Verdict::Forward
            }
            _ => Verdict::Forward,
        }
    }
}
