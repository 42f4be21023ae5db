//! `check`: finds the snapshots that a store has lost, without downloading any.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result};
use clap::Args;
use serde_json::json;

use crate::layout::Directory;
use crate::store::{self, Store};

#[derive(Debug, Args)]
pub(crate) struct Flags {
    /// The size in bytes and the key of a snapshot; may be repeated
    #[arg(long, value_name = "SIZE:KEY", required = true, value_parser = size_and_key)]
    snapshot: Vec<(u64, String)>,
    #[command(flatten)]
    store: store::Flags,
}

fn size_and_key(text: &str) -> Result<(u64, String)> {
    let (size, key) = text.split_once(':').context("expected SIZE:KEY")?;
    Ok((size.parse()?, key.to_owned()))
}

/// Returns JSON with the positions, from 0, of the snapshots that are missing, have another size, or
/// lack their manifest.
pub(crate) fn run(flags: &Flags) -> Result<String> {
    let store = Store::open(&flags.store)?;
    let keys = flags.snapshot.iter().map(|(_, key)| key);
    let parents: BTreeSet<&str> = keys.filter_map(|key| Some(key.rsplit_once('/')?.0)).collect();
    let mut listed = BTreeMap::new();
    for parent in parents {
        listed
            .extend(store.scan(parent, |object| Some((object.location.to_string(), object.size)))?);
    }
    // The operator deletes a lost backup, so a listing is not enough to call it lost.
    let size_of = |key: &str| match listed.get(key) {
        Some(size) => anyhow::Ok(Some(*size)),
        None => Ok(store.find(key)?.map(|object| object.size)),
    };
    let mut lost = Vec::new();
    for (position, (size, key)) in flags.snapshot.iter().enumerate() {
        let is_stored = match Directory::of_snapshot(key) {
            Some((directory, attempt)) => {
                size_of(key)? == Some(*size) && size_of(&directory.manifest(attempt))?.is_some()
            }
            None => false,
        };
        lost.extend((!is_stored).then_some(position));
    }
    Ok(json!({"lost": lost}).to_string())
}
