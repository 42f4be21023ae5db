//! Finds the control groups that limit the CPU time of this process, and reads their counters.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use health::signs::{Cpu, Throttling};

/// Samples between two searches: a process can get a limit, or another group, while it runs. In
/// between, a member without a limit reads no file.
const SEARCH_PAUSE: u64 = 3;

pub(super) struct Cgroups {
    root: PathBuf,
    samples: u64,
    /// By the path of the file `cpu.stat`.
    groups: BTreeMap<PathBuf, Group>,
}

struct Group {
    cpu: Cpu,
    read_at: Instant,
    has_limit: bool,
}

impl Cgroups {
    /// `root` is the root directory.
    pub(super) fn new(root: &Path) -> Cgroups {
        Cgroups { root: root.to_owned(), samples: 0, groups: BTreeMap::new() }
    }

    /// Takes the next sample, and returns the text for the innermost group that is throttled.
    pub(super) fn sample(&mut self, now: Instant) -> Option<String> {
        let searches = self.samples.is_multiple_of(SEARCH_PAUSE);
        self.samples += 1;
        if let Some(files) = searches.then(|| self.search()).flatten() {
            self.groups.retain(|file, _| files.contains(file));
            for file in files {
                let new = || Group { cpu: Cpu::default(), read_at: now, has_limit: false };
                self.groups.entry(file).or_insert_with(new);
            }
        }
        let mut texts = Vec::new();
        for (file, group) in self.groups.iter_mut().filter(|(_, group)| searches || group.has_limit)
        {
            let Ok(content) = fs::read_to_string(file) else { continue };
            let counters = Throttling::parse(&content);
            group.has_limit = counters.periods > 0;
            let span = now - std::mem::replace(&mut group.read_at, now);
            texts.extend(
                group.cpu.sample(counters, span).map(|text| (file.components().count(), text)),
            );
        }
        texts.into_iter().max().map(|(_, text)| text)
    }

    /// The files of this process's group and of those above it, such as that of a Pod.
    fn search(&self) -> Option<Vec<PathBuf>> {
        let groups = platform::cgroup_directories(&self.root, "cpu")?;
        Some(groups.iter().map(|group| group.join("cpu.stat")).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_found_in_both_versions_in_a_parent_and_in_a_container() {
        let root = std::env::temp_dir().join(format!("quorate-cgroups-{}", std::process::id()));
        let write = |path: &str, text: &str| {
            let path = root.join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        for (groups, limited, is_own) in [
            ("0::/pod/member\n", "pod/member", true),
            ("0::/pod/member\n", "pod", true),
            ("0::/\n", ".", true),
            ("0::/pod/member\n", "pod/other", false),
            ("5:cpuset:/other\n4:cpu,cpuacct:/member\n0::/\n", "cpu/member", true),
            ("4:cpu,cpuacct:/docker/1f\n", "cpu", true),
        ] {
            let mut cgroups = Cgroups::new(&root);
            let began = Instant::now();
            assert_eq!(cgroups.sample(began), None);
            write("proc/self/cgroup", groups);
            let text = (1..=6).fold(None, |_, second| {
                let counters = format!(
                    "nr_periods {second}0\nnr_throttled {second}0\nthrottled_usec {second}000000\n"
                );
                write(&format!("sys/fs/cgroup/{limited}/cpu.stat"), &counters);
                cgroups.sample(began + health::signs::INTERVAL * second)
            });
            assert_eq!(text.is_some(), is_own, "{groups:?} with a limit of {limited}");
            fs::remove_dir_all(&root).unwrap();
        }
    }
}
