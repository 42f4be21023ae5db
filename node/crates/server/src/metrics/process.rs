//! The metrics of this process: CPU time, memory, open files, network.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use health::signs::LogOutput;
use metrics::{Computed, Registry};
use procfs::FromRead as _;
use procfs::process::{Process, Stat};
use rustix::process::{Resource, getrlimit};

static DROPPED_LOG_LINES: AtomicU64 = AtomicU64::new(0);

static LOG_OUTPUTS: OnceLock<fn() -> Vec<LogOutput>> = OnceLock::new();

/// Counts lines that an output of the log has not received.
pub fn count_dropped_log_lines(lines: u64) {
    DROPPED_LOG_LINES.fetch_add(lines, Ordering::Relaxed);
}

/// Sets the function that returns the counters of the log's outputs, always in the same order.
pub fn observe_log(outputs: fn() -> Vec<LogOutput>) {
    LOG_OUTPUTS.get_or_init(|| outputs);
}

/// The counters of the log's outputs, and the lines that they have dropped.
pub(crate) fn log_counters() -> (Vec<LogOutput>, u64) {
    let outputs = LOG_OUTPUTS.get().map_or_else(Vec::new, |outputs| outputs());
    (outputs, DROPPED_LOG_LINES.load(Ordering::Relaxed))
}

/// Declares the metrics of the process. Those from `/proc` are zero where it cannot be read.
pub(crate) fn declare(registry: &mut Registry) {
    Computed::new(|| Some(Usage::read().unwrap_or_default()))
        .counter(
            "process_cpu_seconds_total",
            "Total user and system CPU time spent in seconds.",
            |usage| usage.cpu_seconds,
        )
        .gauge(
            "process_start_time_seconds",
            "Start time of the process since unix epoch in seconds.",
            |usage| usage.start_seconds,
        )
        .gauge("process_virtual_memory_bytes", "Virtual memory size in bytes.", |usage| {
            usage.virtual_bytes
        })
        .gauge("process_resident_memory_bytes", "Resident memory size in bytes.", |usage| {
            usage.resident_bytes
        })
        .gauge("process_open_fds", "Number of open file descriptors.", |usage| usage.open_files)
        .gauge("os_fd_used", "The number of used file descriptors.", |usage| usage.open_files)
        .register(registry);
    Computed::new(|| Some(network_bytes()))
        .counter(
            "process_network_receive_bytes_total",
            "Number of bytes received by the process over the network.",
            |(received, _)| *received,
        )
        .counter(
            "process_network_transmit_bytes_total",
            "Number of bytes sent by the process over the network.",
            |(_, sent)| *sent,
        )
        .register(registry);
    Computed::new(|| Some(()))
        .gauge(
            "process_virtual_memory_max_bytes",
            "Maximum amount of virtual memory available in bytes.",
            |()| soft_limit(Resource::As),
        )
        .gauge("process_max_fds", "Maximum number of open file descriptors.", |()| {
            soft_limit(Resource::Nofile)
        })
        .gauge("os_fd_limit", "The file descriptor limit.", |()| soft_limit(Resource::Nofile))
        .counter(
            "quorate_log_lines_dropped_total",
            "Log lines that an output did not get, because it was not read in time or could not be written.",
            |()| DROPPED_LOG_LINES.load(Ordering::Relaxed),
        )
        .register(registry);
}

/// The resources that this process uses.
#[derive(Default)]
struct Usage {
    cpu_seconds: f64,
    /// Since the epoch.
    start_seconds: f64,
    virtual_bytes: u64,
    resident_bytes: u64,
    open_files: usize,
}

impl Usage {
    fn read() -> procfs::ProcResult<Self> {
        // First a plain file: the simulated kernel has no `/proc/self`, and stops at the system calls
        // with which `Process` opens the directory.
        let stat = Stat::from_file("/proc/self/stat")?;
        let seconds = |ticks: u64| ticks as f64 / procfs::ticks_per_second() as f64;
        // `boot_time_secs` reads `/proc/stat`, which is slow with many cores, once for each thread.
        let boot_seconds = procfs::boot_time_secs().unwrap_or(0) as f64;
        let open_files = Process::myself().and_then(|process| process.fd_count()).unwrap_or(0);
        Ok(Self {
            cpu_seconds: seconds(stat.utime + stat.stime),
            start_seconds: boot_seconds + seconds(stat.starttime),
            virtual_bytes: stat.vsize,
            resident_bytes: stat.rss * procfs::page_size(),
            // Without the descriptor of `Process` itself.
            open_files: open_files.saturating_sub(1),
        })
    }
}

/// As in Go's client library, it is the largest number if there is no limit.
fn soft_limit(resource: Resource) -> u64 {
    getrlimit(resource).current.unwrap_or(u64::MAX)
}

/// Bytes received and sent in the network namespace of this process. `procfs` has no reader for this
/// file.
fn network_bytes() -> (u64, u64) {
    let text = std::fs::read_to_string("/proc/self/net/netstat").unwrap_or_default();
    let mut lines = text.lines().filter(|line| line.starts_with("IpExt:"));
    let (Some(names), Some(values)) = (lines.next(), lines.next()) else {
        return (0, 0);
    };
    let of = |name: &str| {
        let at = names.split_whitespace().position(|other| other == name)?;
        values.split_whitespace().nth(at)?.parse().ok()
    };
    (of("InOctets").unwrap_or(0), of("OutOctets").unwrap_or(0))
}
