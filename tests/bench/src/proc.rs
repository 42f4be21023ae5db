//! Memory, I/O and threads of a process, from `/proc`.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result};
use procfs::ProcResult;
use procfs::process::{Process, Task};

/// CPU time and wake-ups of a thread.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ThreadUse {
    pub(crate) cpu: Duration,
    /// Voluntary context switches.
    pub(crate) wakes: u64,
}

/// Resident memory in bytes: anonymous and total.
pub(crate) fn memory(pid: u32) -> Result<(u64, u64)> {
    let status = process(pid)?.status()?;
    let (anonymous_kb, resident_kb) =
        status.rssanon.zip(status.vmrss).with_context(|| format!("process {pid} has exited"))?;
    Ok((anonymous_kb * 1024, resident_kb * 1024))
}

/// Bytes that a process has caused to be written to disk.
pub(crate) fn written(pid: u32) -> Result<u64> {
    Ok(process(pid)?.io()?.write_bytes)
}

/// The running threads by name, without a trailing number: the use of `serve-0` and `serve-1` is
/// added up as `serve`. The first thread, which has the name of the program, is called `main`.
pub(crate) fn threads(pid: u32) -> Result<BTreeMap<String, ThreadUse>> {
    let mut threads = BTreeMap::<String, ThreadUse>::new();
    // A thread may end in the meantime; it is skipped.
    for (name, used) in process(pid)?.tasks()?.flat_map(|task| thread(&task?)) {
        let sum = threads.entry(name).or_default();
        sum.cpu += used.cpu;
        sum.wakes += used.wakes;
    }
    Ok(threads)
}

fn thread(task: &Task) -> ProcResult<(String, ThreadUse)> {
    let status = task.status()?;
    let name = if task.tid == task.pid {
        "main"
    } else {
        status.name.trim_end_matches(|letter: char| letter.is_ascii_digit() || letter == '-')
    };
    let used = ThreadUse {
        cpu: Duration::from_nanos(task.schedstat()?.sum_exec_runtime),
        wakes: status.voluntary_ctxt_switches.unwrap_or(0),
    };
    Ok((name.to_owned(), used))
}

fn process(pid: u32) -> Result<Process> {
    Ok(Process::new(pid.try_into()?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_figures_of_this_process_can_be_read() {
        let pid = std::process::id();
        let (anonymous, resident) = memory(pid).unwrap();
        assert!(anonymous > 0 && resident >= anonymous);
        written(pid).unwrap();
        let numbered = std::thread::Builder::new().name("serve-12".to_owned());
        let threads = numbered.spawn(move || threads(pid)).unwrap().join().unwrap().unwrap();
        assert!(threads.contains_key("main") && threads.contains_key("serve"), "{threads:?}");
    }
}
