//! The file in which a data directory records the restore that has made it.
//!
//! An init container may run again, and must then keep the data. The member's ID does not show that:
//! with its usual token, the old cluster has had the same one.

use std::fs;
use std::path::Path;

use anyhow::Result;
use serde::{Deserialize, Serialize};

/// Its name in `member`.
pub(super) const FILE: &str = "restore.json";

/// Everything that decides the content of the directory.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Record {
    #[serde(rename = "memberID")]
    pub(super) member_id: String,
    /// The random token from which that ID is derived; `None` if a flag gave the token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) token: Option<String>,
    /// Of the stored snapshot, in lower case.
    pub(super) sha256: String,
    /// The flag that names the point in the archive.
    pub(super) target: Option<String>,
    pub(super) root_user: Option<String>,
    pub(super) wal_dir: Option<String>,
    pub(super) seen_revision: Option<i64>,
    /// The last restored revision.
    pub(super) revision: i64,
}

impl Record {
    /// `None` if the directory has no valid record.
    pub(super) fn read(member: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(member.join(FILE)).ok()?).ok()
    }

    pub(super) fn encode(&self) -> Result<Vec<u8>> {
        Ok(serde_json::to_vec(self)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_format_is_read() {
        let member = tempfile::tempdir().unwrap();
        assert_eq!(Record::read(member.path()), None);
        let text = r#"{"memberID":"a1","sha256":"0f","target":"--latest","rootUser":"admin","walDir":"/wal","seenRevision":9,"revision":7}"#;
        fs::write(member.path().join("restore.json"), text).unwrap();
        let record = Record::read(member.path()).unwrap();
        assert_eq!((record.target.as_deref(), record.revision), (Some("--latest"), 7));
        assert_eq!(record.encode().unwrap(), text.as_bytes());
    }
}
