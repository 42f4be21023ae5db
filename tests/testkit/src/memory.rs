//! A memory limit for a member, and the measurement of its process.
//!
//! Where a cgroup can be created, the kernel enforces the limit. Otherwise the member gets it as
//! `GOMEMLIMIT`. In both cases the test reads the memory from `/proc`, and not from the member's metrics.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The pause between two measurements.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);

/// The limit of one member. Dropping it removes the cgroup, which must have no process by then.
#[derive(Debug)]
pub(crate) struct Limit {
    pub(crate) bytes: u64,
    cgroup: Option<PathBuf>,
    peak_bytes: Arc<AtomicU64>,
}

impl Limit {
    /// A limit for a member whose files are in `dir`.
    pub(crate) fn new(bytes: u64, dir: &Path) -> Self {
        // The files would count as memory of the cgroup.
        let cgroup = (!is_in_memory(dir)).then(|| create_cgroup(bytes));
        Self { bytes, cgroup: cgroup.flatten(), peak_bytes: Arc::default() }
    }

    /// The command that executes a program under this limit.
    pub(crate) fn launcher(&self) -> Vec<String> {
        let Some(cgroup) = &self.cgroup else {
            return vec!["env".to_owned(), format!("GOMEMLIMIT={}", self.bytes)];
        };
        let enter = r#"echo $$ > "$0/cgroup.procs" && exec "$@""#;
        let launcher = ["sh", "-c", enter, &cgroup.to_string_lossy()];
        launcher.map(str::to_owned).to_vec()
    }

    /// Measures a process until it ends.
    pub(crate) fn observe(&self, pid: u32) {
        let peak_bytes = self.peak_bytes.clone();
        std::thread::spawn(move || {
            while let Some(bytes) = anonymous_bytes(pid) {
                peak_bytes.fetch_max(bytes, Ordering::Relaxed);
                std::thread::sleep(SAMPLE_INTERVAL);
            }
        });
    }

    pub(crate) fn peak_bytes(&self) -> u64 {
        self.peak_bytes.load(Ordering::Relaxed)
    }

    /// Whether a process has needed more than the limit.
    pub(crate) fn was_exceeded(&self) -> bool {
        let has_kills = |file: &str| {
            let text = fs::read_to_string(self.cgroup.as_ref()?.join(file)).ok()?;
            let kills = text.lines().find_map(|line| line.strip_prefix("oom_kill "))?;
            Some(kills != "0")
        };
        let was_killed = has_kills("memory.events").or_else(|| has_kills("memory.oom_control"));
        was_killed == Some(true) || self.peak_bytes() > self.bytes
    }
}

impl Drop for Limit {
    fn drop(&mut self) {
        if let Some(cgroup) = &self.cgroup {
            let _ = fs::remove_dir(cgroup);
        }
    }
}

/// The resident memory of a process that the kernel cannot take back; `None` if it has ended.
pub fn anonymous_bytes(pid: u32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let mut lines = status.lines();
    let line = lines.find_map(|line| line.strip_prefix("RssAnon:"))?;
    let kib: u64 = line.split_whitespace().next()?.parse().ok()?;
    Some(kib << 10)
}

/// Creates a child of this process's memory cgroup, of version 1 or 2. It changes no other cgroup, so
/// version 2 must have enabled the controller for children.
fn create_cgroup(bytes: u64) -> Option<PathBuf> {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
    let own = |controller: &str| {
        let mut lines = groups.lines().filter_map(|line| line.split_once(':'));
        lines.find_map(|(_, line)| line.strip_prefix(controller)?.strip_prefix(":/"))
    };
    let (root, parent, limit, swap) = match own("memory") {
        Some(parent) => {
            ("/sys/fs/cgroup/memory", parent, "memory.limit_in_bytes", "memory.swappiness")
        }
        None => ("/sys/fs/cgroup", own("")?, "memory.max", "memory.swap.max"),
    };
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    let name = format!("quorate-test-{}-{number}", std::process::id());
    let cgroup = Path::new(root).join(parent).join(name);
    fs::create_dir(&cgroup).ok()?;
    let limit = cgroup.join(limit);
    if !limit.exists() || fs::write(limit, bytes.to_string()).is_err() {
        let _ = fs::remove_dir(&cgroup);
        return None;
    }
    // Not every kernel counts swap.
    let _ = fs::write(cgroup.join(swap), "0");
    Some(cgroup)
}

fn is_in_memory(dir: &Path) -> bool {
    let mut stat = Command::new("stat");
    let output = stat.args(["-f", "-c", "%T"]).arg(dir).output();
    output.is_ok_and(|output| output.stdout.starts_with(b"tmpfs"))
}
