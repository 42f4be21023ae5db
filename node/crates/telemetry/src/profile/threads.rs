//! The CPU time of each thread of this process, from `/proc`.

use std::collections::BTreeMap;

use procfs::process::Process;

/// The name of each thread, and its user and system time in ticks of 10 ms, by its ID.
pub(super) struct Times(BTreeMap<i32, (String, i64)>);

impl Times {
    /// Omits threads that cannot be read, such as those that end meanwhile.
    pub(super) fn now() -> Self {
        let threads = Process::myself().and_then(|process| process.tasks()).into_iter().flatten();
        let times = threads.flatten().filter_map(|thread| {
            let stat = thread.stat().ok()?;
            Some((thread.tid, (stat.comm, (stat.utime + stat.stime).cast_signed())))
        });
        Self(times.collect())
    }

    /// The ticks since an earlier time, summed up by the names of the threads.
    pub(super) fn since(self, earlier: &Self) -> BTreeMap<String, i64> {
        let mut sums = BTreeMap::new();
        for (id, (name, ticks)) in self.0 {
            let before = earlier.0.get(&id).map_or(0, |(_, ticks)| *ticks);
            *sums.entry(name).or_default() += ticks - before;
        }
        sums
    }
}
