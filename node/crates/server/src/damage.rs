//! Damage of the database, and which errors prove it.
//!
//! An error of the disk proves none: the file may be intact, and another one would be on the same disk.

use crate::config::Config;

/// What is wrong with a database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Damage {
    /// A page or a record is invalid or missing.
    Structure(String),
    /// The file is valid, but its hash alone differs from that of a majority. This proves
    /// nothing: the others may have copies of one damaged database.
    Diverged(String),
}

impl Damage {
    /// What was seen.
    pub(crate) fn text(&self) -> &str {
        match self {
            Damage::Structure(text) | Damage::Diverged(text) => text,
        }
    }

    /// The damage that a comparison of the key index with the records has found.
    pub(crate) fn of_difference(difference: &mvcc::Difference) -> Option<Damage> {
        let records = difference.contradictions;
        let text = format!("the key index differs from the database in {records} records");
        (records > 0).then_some(Damage::Structure(text))
    }

    /// The finding that reports it.
    pub(crate) fn cause(&self) -> health::Cause {
        match self {
            Damage::Structure(_) => health::Cause::Damaged,
            Damage::Diverged(_) => health::Cause::Diverged,
        }
    }

    /// Whether it is proven, and the flags allow its repair.
    pub(crate) fn may_be_repaired(&self, config: &Config) -> bool {
        // A start with `--force-new-cluster` removes the peers, so it must not repeat itself.
        config.repair.is_enabled
            && !config.cluster.force_new_cluster
            && matches!(self, Damage::Structure(_))
    }
}

/// Whether an error of the file proves damage.
pub(crate) fn is_in_file(error: &backend::Error) -> bool {
    use backend::Error::{BadMeta, DamagedPage, NotBolt, Truncated};
    matches!(error, NotBolt { .. } | BadMeta { .. } | Truncated { .. } | DamagedPage { .. })
}

/// Whether an error of the key-value store proves damage.
pub(crate) fn is_in_store(error: &mvcc::Error) -> bool {
    use mvcc::Error;
    match error {
        Error::Compacted | Error::Future | Error::TooLarge => false,
        Error::MalformedRecordKey { .. }
        | Error::MalformedRecord { .. }
        | Error::MissingRecord { .. }
        | Error::MalformedMeta { .. } => true,
        Error::Backend(error) => is_in_file(error),
    }
}

/// Whether an error of the stored members proves damage. Valid members that do not belong to the log
/// do not: a person has mixed the files of two clusters.
pub(crate) fn is_in_members(error: &membership::Error) -> bool {
    use membership::Error;
    match error {
        Error::BadJson { .. } | Error::BadMemberKey { .. } | Error::BadVersion { .. } => true,
        Error::Backend(text) => is_damaged_page(text),
        _ => false,
    }
}

/// Whether an error of any store proves damage.
pub(crate) fn is_in_state(error: &apply::Fatal) -> bool {
    use apply::Fatal;
    match error {
        Fatal::Mvcc { error, .. } => is_in_store(error),
        Fatal::Backend(error) | Fatal::Auth(auth::Error::Backend(error)) => is_in_file(error),
        Fatal::Lease(lease::Error::Backend(text)) => is_damaged_page(text),
        Fatal::Membership(error) => is_in_members(error),
        Fatal::Lease(lease::Error::Damaged { .. })
        | Fatal::Auth(auth::Error::Damaged { .. })
        | Fatal::Alarm { .. } => true,
        _ => false,
    }
}

/// For the stores that keep only the text of [`backend::Error::DamagedPage`].
fn is_damaged_page(text: &str) -> bool {
    text.contains(" is damaged: page ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_page_is_damage_in_every_store_and_an_error_of_the_disk_is_not() {
        let page = || backend::Error::DamagedPage {
            file: "db".into(),
            page: 7,
            page_size: 4096,
            what: "flags 0".to_owned(),
        };
        let disk = || backend::Error::Io {
            path: "db".into(),
            action: "read",
            source: std::io::ErrorKind::Other.into(),
        };
        let stores: [fn(backend::Error) -> apply::Fatal; 4] = [
            |error| apply::Fatal::Mvcc { index: 1, error: error.into() },
            |error| auth::Error::from(error).into(),
            |error| lease::Error::Backend(error.to_string()).into(),
            |error| membership::Error::Backend(error.to_string()).into(),
        ];
        for store in stores {
            assert!(is_in_state(&store(page())));
            assert!(!is_in_state(&store(disk())));
        }
    }
}
