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
    let mut sizes = BTreeMap::new();
    for parent in parents {
        sizes.extend(store.list(parent, |key, size| Some((key, size)))?);
    }
    let is_stored = |(size, key): &(u64, String)| {
        let manifest = Directory::of_snapshot(key).map(|(at, attempt)| at.manifest(attempt));
        sizes.get(key) == Some(size) && manifest.is_some_and(|key| sizes.contains_key(&key))
    };
    let positions = (0_usize..).zip(&flags.snapshot);
    let lost: Vec<usize> = positions
        .filter_map(|(position, snapshot)| (!is_stored(snapshot)).then_some(position))
        .collect();
    Ok(json!({"lost": lost}).to_string())
}
