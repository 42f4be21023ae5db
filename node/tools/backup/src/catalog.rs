//! The backups that `schedule` has saved, according to the store.
//!
//! ```text
//! DIRECTORY/CLUSTER_ID/[history-N/]snapshots/scheduled-20261224-030000-1a2b3c4d.ATTEMPT.json
//! ```
//!
//! The machines keep no record of their own, so all of them, and a new one, see the same backups.
//! Objects with other names, or of another cluster than their directory, are not in a catalog, and
//! therefore never expire.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;

use crate::codec::hex;
use crate::encryption::random;
use crate::history::History;
use crate::inventory::Inventory;
use crate::layout::{Directory, Head, Manifest, is_damaged};
use crate::store::{Archived, Store, twice};
use crate::{head, one_line};

const NAME_FORMAT: &str = "scheduled-%Y%m%d-%H%M%S";

/// The backups of one cluster.
#[derive(Debug, Default)]
pub(crate) struct Catalog {
    /// When the store was read.
    pub(crate) time: Timestamp,
    /// Newest first, by history and revision: a wrong clock does not change this order.
    pub(crate) backups: Vec<Backup>,
    /// The ends of the archives, by the number of each history.
    pub(crate) heads: BTreeMap<u32, Option<Head>>,
    /// The keys of the snapshots that have no manifest, with the times in their names; oldest first.
    pub(crate) unverified: Vec<(Timestamp, String)>,
    /// Newest first.
    pub(crate) unreadable: Vec<Unreadable>,
    pub(crate) cluster_id: String,
}

/// A backup whose manifest the store does not return. Its revision is unknown, so it neither expires
/// nor replaces another.
#[derive(Debug, Clone)]
pub(crate) struct Unreadable {
    pub(crate) name: String,
    pub(crate) history: u32,
    /// The time in its name.
    pub(crate) time: Timestamp,
    pub(crate) is_archived: bool,
    pub(crate) cause: String,
}

#[derive(Debug)]
pub(crate) struct Backup {
    pub(crate) name: String,
    pub(crate) history: u32,
    pub(crate) manifest: Manifest,
    /// Its snapshot is missing or has another size.
    pub(crate) is_lost: bool,
}

/// The random part keeps two machines from using one name; a deletion would remove both backups.
pub(crate) fn new_name(now: Timestamp) -> Result<String> {
    Ok(format!("{}-{}", now.strftime(NAME_FORMAT), hex(random::<4>()?)))
}

/// The time in a result of [`new_name`]; `None` for any other name.
pub(crate) fn time_in(name: &str) -> Option<Timestamp> {
    let (time, suffix) = name.rsplit_once('-')?;
    let time = Offset::UTC.to_timestamp(DateTime::strptime(NAME_FORMAT, time).ok()?).ok()?;
    (is_hex(suffix, 8) && name.bytes().all(|byte| byte.is_ascii_graphic())).then_some(time)
}

pub(crate) fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

impl Catalog {
    /// Fails if there is no backup.
    pub(crate) fn of_all_clusters(store: &Store, base: &Directory) -> Result<Vec<Self>> {
        let mut catalogs = Vec::new();
        for cluster_id in store.directories(base.as_str())?.iter().filter(|id| is_hex(id, 16)) {
            catalogs.push(Self::read(store, base, cluster_id, None)?);
        }
        catalogs.retain(|catalog| catalog.newest_time().is_some());
        catalogs.sort_by_key(|catalog| std::cmp::Reverse(catalog.newest_time()));
        ensure!(
            !catalogs.is_empty(),
            "the directory {:?} has no backup of a schedule; check the store and the directory",
            base.as_str()
        );
        Ok(catalogs)
    }

    /// A manifest never changes, so those of an `earlier` catalog are not requested again, also if
    /// they were in an archive tier.
    pub(crate) fn read(
        store: &Store,
        base: &Directory,
        cluster_id: &str,
        earlier: Option<&Self>,
    ) -> Result<Self> {
        let known = earlier.iter().flat_map(|earlier| &earlier.backups);
        let known: BTreeMap<&str, &Backup> =
            known.map(|backup| (backup.name.as_str(), backup)).collect();
        let archived = earlier.iter().flat_map(|earlier| &earlier.unreadable);
        let archived = archived.filter(|backup| backup.is_archived);
        let archived: BTreeMap<&str, &Unreadable> =
            archived.map(|backup| (backup.name.as_str(), backup)).collect();
        let mut catalog = Self { cluster_id: cluster_id.to_owned(), ..Self::default() };
        for History { number, directory } in History::all(store, &base.child(cluster_id))? {
            let inventory = Inventory::read(store, &directory)?;
            let unverified = inventory.unverified();
            let with_time = |(name, key): (&str, &String)| Some((time_in(name)?, key.clone()));
            catalog.unverified.extend(unverified.filter_map(with_time));
            for key in inventory.manifest_keys() {
                let Some(name) = inventory.backup_of(key) else { continue };
                let Some(time) = time_in(name) else { continue };
                if let Some(backup) = archived.get(name) {
                    catalog.unreadable.push(Unreadable::clone(backup));
                    continue;
                }
                let manifest = match known.get(name) {
                    Some(backup) => Ok(Some(backup.manifest.clone())),
                    None => unless_foreign(twice(|| store.get_signed(key))),
                };
                match manifest {
                    Ok(Some(manifest)) => {
                        catalog.add(&inventory, name, number, directory.with_own_key(manifest))
                    }
                    Ok(None) => {}
                    Err(error) if is_damaged(&error) => {
                        eprintln!("ignoring a damaged object: {error:#}; delete it");
                    }
                    Err(error) => catalog.unreadable.push(Unreadable {
                        name: name.to_owned(),
                        history: number,
                        time,
                        is_archived: error.is::<Archived>(),
                        cause: one_line(&error),
                    }),
                }
            }
            catalog.time = Timestamp::now();
            catalog.heads.insert(number, unless_foreign(head::read(store, &directory))?);
        }
        catalog.backups.sort_by_key(|backup| {
            std::cmp::Reverse((backup.history, backup.manifest.revision, backup.manifest.time))
        });
        catalog.unverified.sort();
        catalog.unreadable.sort_by_key(|backup| std::cmp::Reverse((backup.history, backup.time)));
        Ok(catalog)
    }

    fn add(&mut self, inventory: &Inventory<'_>, name: &str, history: u32, manifest: Manifest) {
        if manifest.cluster_id == self.cluster_id
            && inventory.backup_of(&manifest.key) == Some(name)
        {
            let is_lost = !inventory.is_complete(&manifest);
            self.backups.push(Backup { name: name.to_owned(), history, manifest, is_lost });
        }
    }

    fn newest_time(&self) -> Option<Timestamp> {
        let readable = self.backups.first().map(|backup| backup.manifest.time);
        readable.max(self.unreadable.first().map(|backup| backup.time))
    }

    /// Newest first.
    pub(crate) fn good(&self) -> impl Iterator<Item = &Backup> {
        self.backups.iter().filter(|backup| !backup.is_lost)
    }

    /// The end of the archive that continues a backup.
    pub(crate) fn head_after(&self, backup: &Backup) -> Option<&Head> {
        self.heads.get(&backup.history)?.as_ref()
    }

    /// The end of the archive of the last history.
    pub(crate) fn last_head(&self) -> Option<&Head> {
        self.heads.last_key_value()?.1.as_ref()
    }
}

/// JSON with other fields must not stop all later backups.
fn unless_foreign<T>(read: Result<Option<T>>) -> Result<Option<T>> {
    match read {
        Err(error) if error.downcast_ref().is_some_and(serde_json::Error::is_data) => {
            eprintln!("ignoring an object: {error:#}");
            Ok(None)
        }
        read => read,
    }
}

#[cfg(test)]
impl Catalog {
    /// Good backups, each with a history, a revision and a time, which is also its name.
    pub(crate) fn example(backups: &[(u32, i64, &str)]) -> Self {
        let backup = |&(history, revision, time): &(u32, i64, &str)| Backup {
            name: time.to_owned(),
            history,
            manifest: Manifest { revision, time: time.parse().unwrap(), ..Manifest::default() },
            is_lost: false,
        };
        Self {
            backups: backups.iter().map(backup).collect(),
            heads: backups.iter().map(|(history, ..)| (*history, None)).collect(),
            ..Self::default()
        }
    }
}
