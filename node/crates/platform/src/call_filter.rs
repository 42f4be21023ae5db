//! Finds out whether a filter of system calls (seccomp) permits `mincore`.
//!
//! It is the only call of a member that systemd's `SystemCallFilter=@system-service` lacks, and
//! hardened units of etcd have that filter. By default it kills the process instead of failing the
//! call, and a process cannot read its own filter. So a child process makes the call first.
//! The filters of container runtimes permit it.

use std::io;
use std::ptr;
use std::sync::LazyLock;

use rustix::io::retry_on_intr;
use rustix::process::{DumpableBehavior, Pid, WaitOptions, set_dumpable_behavior, waitpid};

/// Whether this process can ask the kernel which pages of a file are in memory. If not, all pages
/// count as present, and a read waits for the disk on its own thread, as in etcd.
///
/// The first call may fork, which takes longer the more memory the process has.
pub fn can_find_cold_pages() -> bool {
    static IS_PERMITTED: LazyLock<bool> =
        LazyLock::new(|| !has_filter() || child_survives_mincore().unwrap_or(false));
    *IS_PERMITTED
}

fn has_filter() -> bool {
    // SAFETY: the call only returns a number. It fails if the kernel has no filters.
    unsafe { libc::prctl(libc::PR_GET_SECCOMP) > 0 }
}

fn child_survives_mincore() -> io::Result<bool> {
    // SAFETY: until it exits, the child makes only system calls, which need no lock that another
    // thread of the parent could hold.
    let child = unsafe { libc::fork() };
    if child == 0 {
        // The expected death must not leave a core dump.
        let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
        let mut state = 0;
        // SAFETY: the kernel writes nothing for an empty range.
        unsafe { libc::_exit(libc::mincore(ptr::null_mut(), 0, &raw mut state)) }
    }
    let child = Pid::from_raw(child.max(0)).ok_or_else(io::Error::last_os_error)?;
    let ended = retry_on_intr(|| waitpid(Some(child), WaitOptions::empty()))?;
    Ok(ended.is_some_and(|(_, status)| status.exit_status() == Some(0)))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use libc::{BPF_ABS, BPF_JEQ, BPF_JMP, BPF_K, BPF_LD, BPF_RET, BPF_W};

    use super::*;
    use crate::{Disk as _, OpenMode, RealDisk};

    const ACTION_VARIABLE: &str = "QUORATE_TEST_FILTER_ACTION";

    /// Filters this thread and its children: `action` is the result of `mincore`.
    fn install_filter(action: u32) {
        let step = |code: u32, skip_if_false: u8, k: u32| libc::sock_filter {
            code: code as u16,
            jt: 0,
            jf: skip_if_false,
            k,
        };
        let mut steps = [
            step(BPF_LD | BPF_W | BPF_ABS, 0, 0),
            step(BPF_JMP | BPF_JEQ | BPF_K, 1, libc::SYS_mincore as u32),
            step(BPF_RET | BPF_K, 0, action),
            step(BPF_RET | BPF_K, 0, libc::SECCOMP_RET_ALLOW),
        ];
        let program = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
        rustix::thread::set_no_new_privs(true).unwrap();
        let mode = libc::c_ulong::from(libc::SECCOMP_MODE_FILTER);
        // SAFETY: the kernel copies the program.
        assert_eq!(unsafe { libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const program) }, 0);
    }

    /// The test starts itself once for each filter, because the answer is that of the process.
    #[test]
    fn a_mapping_is_read_under_any_filter() {
        let Ok(action) = std::env::var(ACTION_VARIABLE) else {
            let fails = libc::SECCOMP_RET_ERRNO | libc::EPERM as u32;
            for action in [libc::SECCOMP_RET_KILL_PROCESS, fails, libc::SECCOMP_RET_ALLOW] {
                let mut test = Command::new(std::env::current_exe().unwrap());
                test.arg("a_mapping_is_read_under_any_filter");
                let output = test.env(ACTION_VARIABLE, action.to_string()).output().unwrap();
                let text = String::from_utf8_lossy(&output.stdout);
                assert!(text.contains("ok. 1 passed"), "{action:#x}: {output:?}");
            }
            return;
        };
        let action: u32 = action.parse().unwrap();
        install_filter(action);
        let dir = tempfile::tempdir().unwrap();
        let file = RealDisk.open(&dir.path().join("file"), OpenMode::Create).unwrap();
        file.write_all_at(b"value", 0).unwrap();
        let mapping = file.map(5).unwrap();
        assert_eq!(mapping.missing(0..5), []);
        assert_eq!(can_find_cold_pages(), action == libc::SECCOMP_RET_ALLOW);
    }
}
