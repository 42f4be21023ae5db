//! The limit of open files.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the soft limit of open files to the hard limit, and returns it. The soft limit is usually
/// 1024, for programs that use `select`. Go programs, and so etcd, raise it too.
pub fn raise_open_files() -> u64 {
    let before = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: before.maximum, ..before };
    let limit = if setrlimit(Resource::Nofile, raised).is_ok() { raised } else { before };
    limit.current.unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_soft_limit_becomes_the_hard_limit() {
        let limit = raise_open_files();
        let limits = std::fs::read_to_string("/proc/self/limits").expect("the limits of a process");
        let line = limits.lines().find(|line| line.starts_with("Max open files"));
        let both: Vec<&str> = line.expect("a limit").split_whitespace().skip(3).take(2).collect();
        let limit = limit.to_string();
        assert_eq!(both, [&limit, &limit]);
    }
}
