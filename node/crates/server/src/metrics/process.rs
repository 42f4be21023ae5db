//! The metrics of this process from `/proc`: CPU time, memory, open files, network.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use health::signs::LogOutput;
use metrics::Text;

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

/// Writes the metrics of the process.
pub(crate) fn write(text: &mut Text) {
    text.counter(
        "quorate_log_lines_dropped_total",
        "Log lines that an output did not get, because it was not read in time or could not be written.",
        DROPPED_LOG_LINES.load(Ordering::Relaxed),
    );
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The name in parentheses may contain spaces, so the fields are counted after it.
    let fields: Vec<&str> =
        stat.rsplit_once(')').map_or(Vec::new(), |(_, rest)| rest.split_whitespace().collect());
    let field = |n: usize| fields.get(n).and_then(|f| f.parse::<u64>().ok()).unwrap_or(0);
    // utime and stime. A tick is 1/100 s on every Linux that Rust's gnu target supports.
    let cpu = (field(11) + field(12)) as f64 / 100.0;
    text.plain(
        "process_cpu_seconds_total",
        "counter",
        "Total user and system CPU time spent in seconds.",
        cpu,
    );
    // As in the client library of Prometheus: the boot time plus ticks since then.
    text.gauge(
        "process_start_time_seconds",
        "Start time of the process since unix epoch in seconds.",
        boot_time().unwrap_or(0.0) + field(19) as f64 / 100.0,
    );
    text.gauge(
        "process_virtual_memory_max_bytes",
        "Maximum amount of virtual memory available in bytes.",
        address_space_max(),
    );
    let (received, sent) = network_bytes();
    text.counter(
        "process_network_receive_bytes_total",
        "Number of bytes received by the process over the network.",
        received,
    );
    text.counter(
        "process_network_transmit_bytes_total",
        "Number of bytes sent by the process over the network.",
        sent,
    );
    text.gauge("process_virtual_memory_bytes", "Virtual memory size in bytes.", field(20));
    let resident = field(21) * platform::page_size() as u64;
    text.gauge("process_resident_memory_bytes", "Resident memory size in bytes.", resident);
    let open = open_files();
    let limits = std::fs::read_to_string("/proc/self/limits").unwrap_or_default();
    let limit = limits
        .lines()
        .find(|line| line.starts_with("Max open files"))
        .and_then(|line| line.split_whitespace().nth(3))
        .and_then(|soft| soft.parse::<u64>().ok())
        .unwrap_or(0);
    text.gauge("process_open_fds", "Number of open file descriptors.", open);
    text.gauge("process_max_fds", "Maximum number of open file descriptors.", limit);
    text.gauge("os_fd_used", "The number of used file descriptors.", open);
    text.gauge("os_fd_limit", "The file descriptor limit.", limit);
}

/// The soft limit of the address space. As in the client library of Prometheus, it is the largest
/// number if there is no limit.
fn address_space_max() -> u64 {
    let limits = std::fs::read_to_string("/proc/self/limits").unwrap_or_default();
    limits
        .lines()
        .find(|line| line.starts_with("Max address space"))
        .and_then(|line| line.split_whitespace().nth(3))
        .and_then(|soft| soft.parse().ok())
        .unwrap_or(u64::MAX)
}

/// Bytes received and sent in the network namespace of this process.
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

/// Seconds since the epoch. Read once: for this file the kernel sums up all interrupts of all cores,
/// while a serving thread waits.
fn boot_time() -> Option<f64> {
    static SECONDS: OnceLock<f64> = OnceLock::new();
    if let Some(seconds) = SECONDS.get() {
        return Some(*seconds);
    }
    let stat = std::fs::read_to_string("/proc/stat").ok()?;
    let seconds = stat.lines().find_map(|line| line.strip_prefix("btime "))?;
    let seconds = seconds.parse().ok()?;
    Some(*SECONDS.get_or_init(|| seconds))
}

/// Since Linux 6.2 the size of the directory is the number. To list it takes a step for each
/// connection.
fn open_files() -> usize {
    const DIRECTORY: &str = "/proc/self/fd";
    match std::fs::metadata(DIRECTORY) {
        Ok(directory) if directory.len() > 0 => directory.len() as usize,
        _ => std::fs::read_dir(DIRECTORY).map_or(0, Iterator::count),
    }
}
