//! The settings of the member that will serve the copy, and the tests that they pass while the source
//! still accepts writes.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use backend::Backend;

/// Reads a member's flags, variables and configuration file, as its start does. That parser is in the
/// program, which therefore passes this function. `None`: there are no flags, and no data directory is set.
pub type ReadMember = fn(&[String]) -> Result<Option<NewMember>>;

const ROOT: u32 = 0;

/// What a mirror needs of the settings of its member.
pub struct NewMember {
    pub place: Place,
    /// The quota limits the part of the database that is in use.
    pub in_use_bytes_max: u64,
    pub file_bytes_max: u64,
    /// Binds the ports, and opens the certificates and the outputs of the log. Returns warnings.
    pub try_start: Box<dyn Fn() -> Result<Vec<String>>>,
}

/// The settings that the directory is built for.
#[derive(Clone, PartialEq, Eq)]
pub struct Place {
    pub name: String,
    pub peer_urls: Vec<String>,
    pub data_dir: PathBuf,
    pub wal_dir: Option<PathBuf>,
}

impl NewMember {
    /// A member of which only the mirror's own flags are known.
    pub(super) fn untested(place: Place) -> NewMember {
        let warning = "the member's settings, such as its quota, are not tested before the switch; give its flags after `--`, in place of --data-dir";
        NewMember {
            place,
            in_use_bytes_max: u64::MAX,
            file_bytes_max: u64::MAX,
            try_start: Box::new(move || Ok(vec![warning.to_owned()])),
        }
    }

    /// Tests what does not depend on the copy, and returns warnings.
    pub(super) fn check(&self) -> Result<Vec<String>> {
        let place = &self.place;
        let user = rustix::process::geteuid().as_raw();
        let mut warnings = Vec::new();
        for dir in std::iter::once(&place.data_dir).chain(&place.wal_dir) {
            // If it cannot be read, its creation reports the reason.
            let owner = dir.metadata().map_or(user, |metadata| metadata.uid());
            warnings.extend(check_owner(dir, owner, user)?);
        }
        if place.peer_urls.iter().all(|url| url.contains("//localhost:")) {
            warnings.push(format!(
                "the new cluster lists its member as {}, which no other machine can join; set --initial-advertise-peer-urls",
                place.peer_urls.join(",")
            ));
        }
        warnings.extend((self.try_start)().context(NO_START)?);
        Ok(warnings)
    }

    /// Fails if the member would reject its first put.
    pub(super) fn check_quota(&self, database: &Backend) -> Result<()> {
        let file_bytes = database.size_bytes();
        let in_use_bytes = database.size_in_use_bytes();
        ensure!(
            in_use_bytes < self.in_use_bytes_max && file_bytes < self.file_bytes_max,
            "the database has {file_bytes} bytes, {in_use_bytes} of them in use, so with a quota of {} bytes the member would reject puts; raise its --quota-backend-bytes",
            self.in_use_bytes_max
        );
        Ok(())
    }
}

/// The context of an error in the member's settings.
pub(super) const NO_START: &str = "the member would not start with its settings";

/// Only its owner can read a file of the mirror. A directory of root says nothing about the member:
/// volumes are shared through their group. Returns a warning.
fn check_owner(dir: &Path, owner: u32, user: u32) -> Result<Option<String>> {
    ensure!(
        owner == user || owner == ROOT,
        "{} belongs to user {owner}, who could not read the files of a mirror that runs as user {user}; run the mirror as the member's user, and give the directory to that user",
        dir.display()
    );
    Ok((user == ROOT).then(|| {
        format!(
            "the files in {} will belong to root; if the member has another user, run the mirror as that user",
            dir.display()
        )
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_of_another_user_is_rejected_unless_that_is_root() {
        let accepts = |owner, user| check_owner(Path::new("data"), owner, user).is_ok();
        assert!(accepts(999, 999) && accepts(ROOT, 999) && accepts(ROOT, ROOT));
        assert!(!accepts(999, ROOT) && !accepts(999, 1000));
    }

    #[test]
    fn a_mirror_that_runs_as_root_warns_also_in_a_directory_of_root() {
        let warns = |user| check_owner(Path::new("data"), ROOT, user).unwrap().is_some();
        assert!(warns(ROOT) && !warns(999));
    }
}
