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

/// The memory that this process may use: that of the machine, of its container, or `GOMEMLIMIT`,
/// which is how etcd is configured. The smallest counts. `root` is the root directory.
fn memory_bytes(root: &Path, go_limit: Option<&str>) -> Option<u64> {
    let read = |path: &str| std::fs::read_to_string(root.join(path)).ok();
    let machine = read("proc/meminfo").and_then(|text| {
        let line = text.lines().find(|line| line.starts_with("MemTotal:"))?;
        let kib: u64 = line.split_whitespace().nth(1)?.parse().ok()?;
        Some(kib * 1024)
    });
    // In a container its own group is usually the root of the mounted hierarchy.
    let groups = read("proc/self/cgroup").unwrap_or_default();
    let group = |name: &str| {
        let mut lines = groups.lines().filter_map(|line| line.split_once(':'));
        let path = lines.find_map(|(_, line)| line.strip_prefix(name)?.strip_prefix(":/"));
        path.unwrap_or_default()
    };
    // Version 2 of control groups, then version 1.
    let files = [
        "sys/fs/cgroup/memory.max".to_owned(),
        format!("sys/fs/cgroup/{}/memory.max", group("")),
        "sys/fs/cgroup/memory/memory.limit_in_bytes".to_owned(),
        format!("sys/fs/cgroup/memory/{}/memory.limit_in_bytes", group("memory")),
    ];
    // Without a limit the file contains "max".
    let limits = files.iter().filter_map(|file| read(file)?.trim().parse().ok());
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
        write("proc/self/cgroup", "9:memory:/pod\n0::/\n");
        write("sys/fs/cgroup/memory/pod/memory.limit_in_bytes", "4500\n");
        assert_eq!(memory_bytes(&root, None), Some(4500));
        assert_eq!(memory_bytes(&root, Some("4KiB")), Some(4096));
        assert_eq!(go_bytes("3GiB"), Some(3 << 30));
        assert_eq!(go_bytes("7"), Some(7));
        assert_eq!(go_bytes("1.5GiB"), None);
        std::fs::remove_dir_all(root).expect("the files of this test");
    }
}
