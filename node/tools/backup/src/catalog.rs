//! The backups that `schedule` has saved, according to the store.
//!
//! ```text
//! DIRECTORY/CLUSTER_ID/[history-N/]snapshots/scheduled-20261224-030000-1a2b3c4d.ATTEMPT.json
//! ```
//!
//! The machines keep no record of their own, so all of them, and a new one, see the same backups.
//! Objects with other names, or of another cluster than their directory, are not in a catalog, and
//! therefore never expire.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;

use crate::codec::hex;
use crate::encryption::random;
use crate::head;
use crate::history::History;
use crate::layout::{Directory, Head, Manifest, backup_of, read_unless_damaged};
use crate::store::Store;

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
    /// The names of the backups that have a snapshot but no manifest.
    pub(crate) unverified: BTreeSet<String>,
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

fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

impl Catalog {
    /// Fails if there is no backup.
    pub(crate) fn of_all_clusters(store: &Store, base: &Directory) -> Result<Vec<Self>> {
        let mut catalogs = Vec::new();
        for cluster_id in store.directories(base.as_str())?.iter().filter(|id| is_hex(id, 16)) {
            catalogs.push(Self::read(store, base, cluster_id, None)?);
        }
        catalogs.retain(|catalog| !catalog.backups.is_empty());
        catalogs.sort_by_key(|catalog| std::cmp::Reverse(catalog.backups[0].manifest.time));
        ensure!(
            !catalogs.is_empty(),
            "the directory {:?} has no backup of a schedule; check the store and the directory",
            base.as_str()
        );
        Ok(catalogs)
    }

    /// A manifest never changes, so those of an `earlier` catalog are not downloaded again.
    pub(crate) fn read(
        store: &Store,
        base: &Directory,
        cluster_id: &str,
        earlier: Option<&Self>,
    ) -> Result<Self> {
        let known = earlier.iter().flat_map(|earlier| &earlier.backups);
        let known: BTreeMap<&str, &Backup> =
            known.map(|backup| (backup.name.as_str(), backup)).collect();
        let mut catalog = Self::default();
        for History { number, directory } in History::all(store, &base.child(cluster_id))? {
            let sizes = store.list(&directory.snapshots(), |key, size| Some((key, size)))?;
            let sizes: BTreeMap<String, u64> = sizes.into_iter().collect();
            let prefix = format!("{}/", directory.snapshots());
            let name_of = |key: &str| {
                let name = backup_of(key.strip_prefix(&prefix)?)?;
                time_in(name).map(|_| name.to_owned())
            };
            catalog.unverified.extend(sizes.keys().filter_map(|key| name_of(key)));
            for key in sizes.keys().filter(|key| key.ends_with(".json")) {
                let Some(name) = name_of(key) else { continue };
                catalog.unverified.remove(&name);
                let manifest = match known.get(name.as_str()) {
                    Some(backup) => Some(backup.manifest.clone()),
                    None => unless_foreign(read_unless_damaged(store, key, "delete it"))?,
                };
                if let Some(manifest) = manifest.map(|manifest| directory.with_own_key(manifest))
                    && manifest.cluster_id == cluster_id
                    && name_of(&manifest.key).as_ref() == Some(&name)
                {
                    let is_lost = sizes.get(&manifest.key) != Some(&manifest.size_bytes);
                    catalog.backups.push(Backup { name, history: number, manifest, is_lost });
                }
            }
            catalog.time = Timestamp::now();
            catalog.heads.insert(number, unless_foreign(head::read(store, &directory))?);
        }
        catalog.backups.sort_by_key(|backup| {
            std::cmp::Reverse((backup.history, backup.manifest.revision, backup.manifest.time))
        });
        Ok(catalog)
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
