//! The highest revision in the backups of a cluster and of those that have replaced it.
//!
//! The clock alone does not exceed it if a restore has used a wrong clock, or the time in
//! microseconds. Clients have seen those revisions also if an earlier backup is restored now.

use anyhow::Result;

use crate::history::History;
use crate::layout::Directory;
use crate::store::Store;

/// JSON numbers are exact up to this one. A manifest with a higher revision is ignored.
pub(super) const REVISION_MAX: i64 = 1 << 53;

const CLUSTER_ID_DIGITS: usize = 16;

/// 0 if the key is not that of a backup. A restore must not depend on other backups, or on the
/// permission to list them, so errors are only logged.
pub(super) fn highest_revision(store: &Store, key: &str) -> i64 {
    let Some((base, depth)) = base_of(key) else {
        return 0;
    };
    highest_below(store, &base, depth)
}

/// The directory with one entry for each cluster ID, and the levels from there to a first history:
/// `ID` on machines, and `ID-RECOVERIES/SCHEDULE` with the operator.
fn base_of(key: &str) -> Option<(Directory, usize)> {
    let (directory, _) = Directory::of_snapshot(key)?;
    let names: Vec<&str> = directory.as_str().split('/').collect();
    let is_id = |name: &str| {
        name.len() == CLUSTER_ID_DIGITS && name.bytes().all(|byte| byte.is_ascii_hexdigit())
    };
    names.iter().enumerate().rev().find_map(|(at, name)| {
        let (id, depth) = name.split_once('-').map_or((*name, 1), |(id, _)| (id, 2));
        is_id(id).then(|| (names[..at].join("/").as_str().into(), depth))
    })
}

fn highest_below(store: &Store, directory: &Directory, depth: usize) -> i64 {
    let read = || -> Result<Vec<i64>> {
        if depth > 0 {
            let names = store.directories(directory.as_str())?;
            let below = |name: &String| highest_below(store, &directory.child(name), depth - 1);
            return Ok(names.iter().map(below).collect());
        }
        let mut revisions = Vec::new();
        for history in History::all(store, directory)? {
            revisions.extend(history.last_snapshot(store)?.map(|snapshot| snapshot.revision));
            revisions.extend(history.directory.read_head(store)?.map(|head| head.revision));
        }
        Ok(revisions)
    };
    let revisions = read().unwrap_or_else(|error| {
        eprintln!("the revisions in {} are unknown: {error:#}", directory.as_str());
        Vec::new()
    });
    revisions.into_iter().filter(|revision| *revision <= REVISION_MAX).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_other_clusters_are_found_in_both_layouts() {
        let base = |directory: &str| {
            let found = base_of(&format!("{directory}/snapshots/a.0123abcd.db.gz"));
            found.map(|(base, depth)| (base.as_str().to_owned(), depth))
        };
        assert_eq!(base("d/0123456789abcdef/history-1"), Some(("d".to_owned(), 1)));
        assert_eq!(base("p/n/c/0123456789abcdef-2/nightly"), Some(("p/n/c".to_owned(), 2)));
        assert_eq!(base("d"), None);
    }
}
