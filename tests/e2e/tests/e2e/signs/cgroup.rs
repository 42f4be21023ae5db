//! A control group of version 1 or 2 for the faults of one member.

use std::fs;
use std::path::{Path, PathBuf};

use testkit::Member;

/// A child of the test's own group. It must be dropped after its member.
pub(super) struct Cgroup(PathBuf);

impl Cgroup {
    /// `controller` is a name of version 1. In version 2, all groups with the same `name` are one.
    pub(super) fn create(controller: &str, name: &str) -> Option<Cgroup> {
        let groups = fs::read_to_string("/proc/self/cgroup").ok()?;
        let own = |controller: &str| {
            groups.lines().find_map(|line| {
                let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
                let is_it = controllers.split(',').any(|other| other == controller);
                is_it.then(|| Path::new("/sys/fs/cgroup").join(controller).join(path))
            })
        };
        let parent = own(controller).or_else(|| own(""))?;
        let path = parent.join(format!("quorate-test-{}-{name}", std::process::id()));
        if !parent.join("cgroup.procs").exists() {
            return None;
        }
        (path.exists() || fs::create_dir(&path).is_ok()).then(|| Cgroup(path))
    }

    pub(super) fn add(&self, member: &Member) {
        let pid = member.pid().expect("the member runs").to_string();
        assert!(self.set(&[("cgroup.procs", &pid)]), "{pid} cannot enter {:?}", self.0);
    }

    /// Writes the first of these files that exists, and returns whether that has worked.
    pub(super) fn set(&self, files: &[(&str, &str)]) -> bool {
        let found = files.iter().find(|(file, _)| self.0.join(file).exists());
        found.is_some_and(|(file, value)| fs::write(self.0.join(file), value).is_ok())
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}
