//! The user of the member, who creates and moves all files.
//!
//! A `chown` afterwards could be interrupted, and root would follow the links in a directory of
//! another user. The process itself stays root, because it may need a client key of root.

use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, anyhow, ensure};
use rustix::process::{Gid, Uid, geteuid};
use rustix::thread::{set_thread_gid, set_thread_groups, set_thread_uid};

const ROOT: u32 = 0;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Owner {
    /// The user and the group, if they are not those of this process.
    other: Option<(u32, u32)>,
    /// The files will belong to root only because a parent directory does.
    pub(crate) is_guessed_root: bool,
}

impl Owner {
    /// The owner of `member` in the data directory, or of its nearest parent that exists.
    pub(crate) fn of(member_dir: &Path) -> Result<Owner> {
        let member_dir = std::path::absolute(member_dir).context("--data-dir")?;
        let mut existing =
            member_dir.ancestors().filter_map(|dir| Some((dir, dir.metadata().ok()?)));
        let (dir, metadata) = existing.next().context("no parent of --data-dir can be read")?;
        let owner = metadata.uid();
        let user = geteuid().as_raw();
        // A directory of root says nothing about the member: volumes are shared through their group.
        ensure!(
            owner == user || owner == ROOT || user == ROOT,
            "{} belongs to user {owner}, but this command runs as user {user}; run it as the member's user or as root",
            dir.display()
        );
        Ok(Owner {
            other: (user == ROOT && owner != ROOT).then(|| (owner, metadata.gid())),
            is_guessed_root: user == ROOT && owner == ROOT && dir != member_dir,
        })
    }

    /// Runs `work` as this user, on a thread of its own: on Linux each thread has its own user.
    pub(crate) fn run<T: Send>(self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        let Some((user, group)) = self.other else {
            return work();
        };
        let as_owner = || {
            set_thread_groups(&[])
                .and_then(|()| set_thread_gid(Gid::from_raw(group)))
                .and_then(|()| set_thread_uid(Uid::from_raw(user)))
                .with_context(|| {
                    format!("cannot become user {user}; run this command as that user")
                })?;
            work().with_context(|| format!("as user {user}"))
        };
        let joined = std::thread::scope(|scope| scope.spawn(as_owner).join());
        joined.map_err(|_| anyhow!("the thread that changes the files has panicked"))?
    }

    /// Makes a child process run as this user.
    pub(crate) fn apply_to(self, command: &mut Command) {
        if let Some((user, group)) = self.other {
            command.uid(user).gid(group);
        }
    }
}
