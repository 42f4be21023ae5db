//! The CPU time of each thread of this process, from `/proc`.

use std::collections::BTreeMap;
use std::ffi::OsString;

/// The name of each thread, and its user and system time in ticks of 10 ms, by its ID.
pub(super) struct Times(BTreeMap<OsString, (String, i64)>);

impl Times {
    /// Omits threads that cannot be read, such as those that end meanwhile.
    pub(super) fn now() -> Self {
        let threads = std::fs::read_dir("/proc/self/task").into_iter().flatten();
        let times = threads.flatten().filter_map(|thread| {
            let stat = std::fs::read_to_string(thread.path().join("stat")).ok()?;
            Some((thread.file_name(), parse(&stat)?))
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

/// Returns the fields `comm` and `utime` plus `stime` of proc_pid_stat(5).
fn parse(stat: &str) -> Option<(String, i64)> {
    let (name, rest) = stat.split_once('(')?.1.rsplit_once(')')?;
    let mut numbers = rest.split_whitespace().skip(11).map(str::parse::<i64>);
    let ticks = numbers.next()?.ok()? + numbers.next()?.ok()?;
    Some((name.to_owned(), ticks))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_is_that_of_user_and_system() {
        let stat = "77 (a (b) c) S 1 77 77 0 -1 4194368 10 20 30 40 500 6 70 80 20 0 9 0";
        assert_eq!(parse(stat), Some(("a (b) c".to_owned(), 506)));
    }
}
