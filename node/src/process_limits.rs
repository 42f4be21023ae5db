//! The resource limits of this process: open files and memory. The client port accepts only as much as
//! leaves enough for the member itself.

use std::path::Path;

/// Raises the limit of open files, and returns the limits for the client port.
pub(crate) fn apply() -> rpc::ProcessLimits {
    let open_files = platform::raise_open_files();
    tls::set_open_files(open_files);
    let go_limit = std::env::var("GOMEMLIMIT").ok();
    let memory_bytes = memory_bytes(Path::new("/"), go_limit.as_deref());
    if memory_bytes.is_none() {
        tracing::warn!("the memory of this machine is unknown: 2 GiB are assumed");
    }
    if !platform::can_find_cold_pages() {
        tracing::info!(
            "a filter of system calls forbids mincore, so a read that waits for the disk can delay \
             other clients; to permit it, add SystemCallFilter=mincore to the unit"
        );
    }
    rpc::ProcessLimits { open_files: Some(open_files), memory_bytes }
}

/// The size limit of a response, for the applier, which collects those of writes.
pub(crate) fn response_bytes_max() -> usize {
    let go_limit = std::env::var("GOMEMLIMIT").ok();
    memory_bytes(Path::new("/"), go_limit.as_deref()).map_or(usize::MAX, rpc::response_bytes_max_of)
}

/// The memory of this process with its page cache, which `GOMEMLIMIT` does not limit.
pub(crate) fn physical_bytes() -> u64 {
    memory_bytes(Path::new("/"), None).unwrap_or(u64::MAX)
}

/// The memory that this process may use: that of the machine, of its control groups, or `GOMEMLIMIT`,
/// which is how etcd is configured. The smallest counts. `root` is the root directory.
fn memory_bytes(root: &Path, go_limit: Option<&str>) -> Option<u64> {
    // Not procfs's `Meminfo`, which requires lines that sandboxes such as gVisor omit. Not `sysinfo`
    // either: in a system container, only this file may show the limit.
    let machine = std::fs::read_to_string(root.join("proc/meminfo")).ok().and_then(|text| {
        let line = text.lines().find(|line| line.starts_with("MemTotal:"))?;
        let kib: u64 = line.split_whitespace().nth(1)?.parse().ok()?;
        Some(kib * 1024)
    });
    // Version 2 of control groups, then version 1. Above `memory.high` the kernel all but stops a
    // process that has nothing to reclaim.
    let names = ["memory.max", "memory.high", "memory.limit_in_bytes"];
    let groups = platform::cgroup_directories(root, "memory").unwrap_or_default();
    let files = groups.iter().flat_map(|group| names.map(|name| group.join(name)));
    // Without a limit the file contains "max".
    let limits = files.filter_map(|file| std::fs::read_to_string(file).ok()?.trim().parse().ok());
    let go_limit = go_limit.and_then(go_bytes);
    limits.chain(machine).chain(go_limit).min()
}

/// Parses a size like the Go runtime: a number of bytes, or one with a unit such as `MiB`.
fn go_bytes(text: &str) -> Option<u64> {
    let digits = text.trim_end_matches(|char: char| char.is_ascii_alphabetic());
    let shift = match &text[digits.len()..] {
        "" | "B" => 0,
        "KiB" => 10,
        "MiB" => 20,
        "GiB" => 30,
        "TiB" => 40,
        _ => return None,
    };
    digits.parse::<u64>().ok()?.checked_mul(1 << shift)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_memory_limit_counts() {
        let root = std::env::temp_dir().join(format!("quorate-limits-{}", std::process::id()));
        let write = |path: &str, text: &str| {
            let path = root.join(path);
            std::fs::create_dir_all(path.parent().expect("a folder")).expect("a folder");
            std::fs::write(path, text).expect("a file");
        };
        assert_eq!(memory_bytes(&root, None), None);
        write("proc/meminfo", "MemTotal:       8000 kB\nMemFree: 1 kB\n");
        write("sys/fs/cgroup/memory.max", "max\n");
        assert_eq!(memory_bytes(&root, Some("off")), Some(8000 << 10));
        write("proc/self/cgroup", "0::/system.slice/q.service\n");
        write("sys/fs/cgroup/system.slice/q.service/memory.max", "5000\n");
        assert_eq!(memory_bytes(&root, None), Some(5000));
        write("sys/fs/cgroup/system.slice/memory.max", "4900\n");
        write("sys/fs/cgroup/other.slice/memory.max", "1\n");
        assert_eq!(memory_bytes(&root, None), Some(4900));
        write("sys/fs/cgroup/system.slice/memory.high", "4800\n");
        assert_eq!(memory_bytes(&root, None), Some(4800));
        write("proc/self/cgroup", "9:memory:/pod/member\n0::/\n");
        write("sys/fs/cgroup/memory/pod/memory.limit_in_bytes", "4500\n");
        assert_eq!(memory_bytes(&root, None), Some(4500));
        assert_eq!(memory_bytes(&root, Some("4KiB")), Some(4096));
        assert_eq!(go_bytes("3GiB"), Some(3 << 30));
        assert_eq!(go_bytes("7"), Some(7));
        assert_eq!(go_bytes("1.5GiB"), None);
        std::fs::remove_dir_all(root).expect("the files of this test");
    }
}
