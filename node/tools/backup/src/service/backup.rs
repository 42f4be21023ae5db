//! One backup of the service, and then its retention.
//!
//! No good backup is deleted at any other time, so a backup that was just verified always remains.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, bail};
use jiff::Timestamp;

use super::flags::Flags;
use super::plan::Rules;
use crate::catalog::{self, Catalog};
use crate::delete::delete;
use crate::history::History;
use crate::inventory::UNVERIFIED_AGE_MAX;
use crate::layout::{Directory, Verification};
use crate::progress::Progress;
use crate::store::Store;
use crate::{one_line, save};

pub(super) fn run(
    flags: Flags,
    rules: &Rules,
    cluster_id: &str,
    progress: &Progress,
) -> Result<String> {
    let Flags { directory: base, scratch_dir, is_for_users, member, store: store_flags, .. } =
        flags;
    let store = Store::open(&store_flags)?;
    let before = Catalog::read(&store, &base, cluster_id, None)?;
    check_key(&before, &store)?;
    let directory = base.child(cluster_id);
    // First, since failed attempts may have filled the store.
    if let Err(error) = delete_unverified(&store, &directory, &before, progress) {
        progress.step(format!("cannot delete the uploads of failed backups: {}", one_line(&error)));
    }
    let name = catalog::new_name(Timestamp::now())?;
    let save =
        save::Flags { directory, name, scratch_dir, is_for_users, member, store: store_flags };
    save::run(&save, progress)?;

    let catalog = Catalog::read(&store, &base, cluster_id, Some(&before))?;
    let name = &save.name;
    let saved = catalog.good().find(|backup| backup.name == *name).with_context(|| {
        format!("the store does not list the new backup {name}; check what deletes its objects")
    })?;
    let is_disputed = saved.manifest.verification == Verification::Disputed;
    let done = if is_disputed { "saved the disputed" } else { "saved and verified" };
    let result = format!("{done} revision {}: {name}", saved.manifest.revision);
    apply_retention(&store, &save, rules, &catalog, progress)
        .with_context(|| format!("{result}; but old backups cannot be deleted"))?;
    Ok(result)
}

/// With a key for each machine, the key that the user has kept would open only some backups, and
/// the others would displace them.
pub(super) fn check_key(catalog: &Catalog, store: &Store) -> Result<()> {
    let Some(newest) = catalog.good().next() else {
        return Ok(());
    };
    match (&newest.manifest.key_id, &store.codec.key_id()) {
        (Some(_), None) => bail!(
            "the backups in this directory are encrypted, but no key is set; use the same key on all machines"
        ),
        (None, Some(_)) => bail!(
            "a key is set, but the backups in this directory are not encrypted; use the same key on all machines, and a new directory for encrypted backups"
        ),
        (used, given) if used != given => bail!(
            "the backups in this directory have another encryption key; use the same key on all machines, and a new directory for a new key"
        ),
        _ => Ok(()),
    }
}

fn apply_retention(
    store: &Store,
    saved: &save::Flags,
    rules: &Rules,
    catalog: &Catalog,
    progress: &Progress,
) -> Result<()> {
    let expired = rules.expired(catalog, Timestamp::now()).into_iter().map(|backup| &*backup.name);
    // In an idle cluster, a backup from a clock that was ahead sorts before the new one.
    let names: BTreeSet<&str> = expired.filter(|name| *name != saved.name).collect();
    for name in &names {
        progress.step(format!("deleting {name}"));
    }
    if !names.is_empty() {
        delete(store, &saved.directory, &names, false)?;
    }
    Ok(())
}

fn delete_unverified(
    store: &Store,
    directory: &Directory,
    catalog: &Catalog,
    progress: &Progress,
) -> Result<()> {
    let now = Timestamp::now();
    let is_old = |time: Timestamp| now.duration_since(time) > UNVERIFIED_AGE_MAX;
    let mut uploads = catalog.unverified.clone();
    // Without a good backup, the last upload may be the only copy of the data.
    if catalog.good().next().is_none() {
        uploads.pop();
    }
    for (_, key) in uploads.into_iter().filter(|(time, _)| is_old(*time)) {
        progress.step(format!("deleting {key}, which has no manifest"));
        store.delete([key])?;
    }
    let is_left = |name: &str| catalog::time_in(name).is_some_and(is_old);
    for history in History::all(store, directory)? {
        history.directory.delete_unfinished(store, is_left);
    }
    Ok(())
}
