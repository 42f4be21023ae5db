//! The record of a repair: a file in the data directory, from before the removal until the end.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use anyhow::{Context as _, Result};
use platform::RealDisk;
use serde::{Deserialize, Serialize};

/// The name of the record. While it exists, a member without a log does not start: with
/// `--initial-cluster-state=new` it would compute its old ID.
pub const RECORD_FILE: &str = "member.repairing";

/// A record has a few URLs. A larger file is not one.
const RECORD_BYTES_MAX: u64 = 1 << 20;

/// What a repeated command can no longer observe.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) cluster: u64,
    /// The member to replace; `None` if the cluster did not list it.
    pub(crate) old: Option<u64>,
    /// Set before the first file of the new member is created. Until then all files are old ones.
    pub(crate) new: Option<u64>,
    /// A learner stays a learner.
    pub(crate) is_voter: bool,
    /// The peer URLs of the other members, which only the old database may have had.
    pub(crate) peers: Vec<String>,
    /// Names the directory of the old files.
    pub(crate) began_unix_seconds: u64,
}

impl Record {
    pub(crate) fn read(data_dir: &Path) -> Result<Option<Record>> {
        let path = data_dir.join(RECORD_FILE);
        let bytes = match platform::read_all(&RealDisk, &path, RECORD_BYTES_MAX) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.with_context(|| format!("cannot read {}", path.display()))?,
        };
        serde_json::from_slice(&bytes).map(Some).with_context(|| {
            format!(
                "{} is not the record of a repair; delete it, and repeat this command with --force",
                path.display()
            )
        })
    }

    /// Replaces the record atomically, and makes it durable.
    pub(crate) fn write(&self, data_dir: &Path) -> Result<()> {
        let path = data_dir.join(RECORD_FILE);
        let temporary = path.with_added_extension("tmp");
        let write = || {
            platform::create_durable_dir(&RealDisk, data_dir)?;
            let mut file = create_private(&temporary)?;
            file.write_all(&serde_json::to_vec(self)?)?;
            file.sync_all()?;
            fs::rename(&temporary, &path)?;
            File::open(data_dir)?.sync_all()
        };
        write().with_context(|| format!("cannot write {}", path.display()))
    }

    pub(crate) fn remove(data_dir: &Path) -> Result<()> {
        let path = data_dir.join(RECORD_FILE);
        let removed = fs::remove_file(&path).and_then(|()| File::open(data_dir)?.sync_all());
        removed.with_context(|| format!("cannot remove {}", path.display()))
    }
}

/// Creates or empties a file with the mode of a member's files.
pub(crate) fn create_private(path: &Path) -> io::Result<File> {
    File::options().write(true).create(true).truncate(true).mode(0o600).open(path)
}
