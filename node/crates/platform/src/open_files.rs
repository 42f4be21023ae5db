//! The limit of open files.

use std::io;
use std::mem::MaybeUninit;

/// Raises the soft limit of open files to the hard limit, and returns it. The soft limit is usually
/// 1024, for programs that use `select`. Go programs, and so etcd, raise it too.
pub fn raise_open_files() -> io::Result<u64> {
    let mut limit = MaybeUninit::<libc::rlimit>::uninit();
    // SAFETY: the kernel fills the whole structure or returns an error; the structure is read only
    // after success.
    #[expect(unsafe_code, reason = "std has no getrlimit")]
    let mut limit = unsafe {
        if libc::getrlimit(libc::RLIMIT_NOFILE, limit.as_mut_ptr()) != 0 {
            return Err(io::Error::last_os_error());
        }
        limit.assume_init()
    };
    let before = limit.rlim_cur;
    limit.rlim_cur = limit.rlim_max;
    // SAFETY: the kernel only reads the structure.
    #[expect(unsafe_code, reason = "std has no setrlimit")]
    let raised = unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit) == 0 };
    Ok(if raised { limit.rlim_cur } else { before })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_soft_limit_becomes_the_hard_limit() {
        let limit = raise_open_files().expect("the limit can be read");
        let limits = std::fs::read_to_string("/proc/self/limits").expect("the limits of a process");
        let line = limits.lines().find(|line| line.starts_with("Max open files"));
        let both: Vec<&str> = line.expect("a limit").split_whitespace().skip(3).take(2).collect();
        let limit = limit.to_string();
        assert_eq!(both, [&limit, &limit]);
    }
}
