//! Whether the API server can still read a value.
//!
//! One value that it cannot read makes every list of that type fail, and keeps a restarted server from
//! becoming ready. So unlike in the other checks, an object needs evidence in order to return.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;

use super::checks::{Candidate, Checks};
use super::object::{Object, Spec, encryption_of};
use crate::history::{Compacted, KeyRange};
use crate::summary::Fate;

/// The store does not show the server's keys. But it must have those that existing values of the same
/// type were encrypted with, and it accepts values without encryption if such values exist.
pub(super) fn check_encryption(checks: &Checks<'_>, candidates: &mut [Candidate]) -> Result<()> {
    let folder_of = |candidate: &Candidate| {
        checks.registry.place(&candidate.key).map(|place| place.folder.to_vec())
    };
    let mut unproven: BTreeMap<Vec<u8>, BTreeSet<String>> = BTreeMap::new();
    for candidate in candidates.iter() {
        let folder = folder_of(candidate).unwrap_or_default();
        unproven.entry(folder).or_default().insert(candidate.object.encryption.clone());
    }
    for (folder, wanted) in &mut unproven {
        let range = KeyRange::prefix(folder);
        let mut existing = checks.now.cursor(&range);
        if existing.peek()?.is_none() {
            // Without any value to go by, a key is trusted while the cluster itself has the revision.
            match checks.now.at(checks.then.revision).first(&range) {
                Ok(Some(pair)) if wanted.contains(&encryption_of(&pair.value)) => wanted.clear(),
                Err(error) if !error.is::<Compacted>() => return Err(error),
                _ => drop(wanted.remove("")),
            }
        }
        while !wanted.is_empty()
            && let Some(pair) = existing.next()?
        {
            wanted.remove(&encryption_of(&pair.value));
        }
    }
    for candidate in candidates.iter_mut().filter(|candidate| candidate.is_written()) {
        let encryption = candidate.object.encryption.clone();
        if unproven[&folder_of(candidate).unwrap_or_default()].contains(&encryption) {
            let name = if encryption.is_empty() { "not encrypted" } else { &encryption };
            candidate.leave_out(Fate::UnknownEncryption, name.to_owned());
        }
    }
    Ok(())
}

/// A custom object must fit the definition that it will have, and an earlier definition the objects
/// that exist.
pub(super) fn check_versions(checks: &Checks<'_>, candidates: &mut [Candidate]) -> Result<()> {
    let current = |key: &[u8]| -> Result<Spec> {
        let object = checks.now.get(key)?.and_then(|pair| Object::parse(&pair.value));
        Ok(object.unwrap_or_default().spec)
    };
    let mut definitions = BTreeMap::new();
    for candidate in candidates.iter_mut().filter(|candidate| candidate.is_written()) {
        let Spec::Definition { versions, is_namespaced } = &candidate.object.spec else { continue };
        match current(&candidate.key)? {
            Spec::Definition { versions: now, is_namespaced: has_namespaces }
                if has_namespaces != *is_namespaced || !now.is_subset(versions) =>
            {
                candidate.leave_out(
                    Fate::OtherVersion,
                    "the current one has more versions, or another scope".to_owned(),
                );
            }
            _ => drop(definitions.insert(candidate.key.to_vec(), candidate.object.spec.clone())),
        }
    }
    for candidate in candidates.iter_mut().filter(|candidate| candidate.is_written()) {
        let Some(place) = checks.registry.place(&candidate.key) else { continue };
        let Some(key) = checks.registry.definition_of(&place) else { continue };
        if !definitions.contains_key(&key) {
            definitions.insert(key.clone(), current(&key)?);
        }
        let Spec::Definition { versions, is_namespaced } = &definitions[&key] else { continue };
        let version = &candidate.object.version;
        if *is_namespaced != place.namespace.is_some() {
            candidate.leave_out(Fate::OtherVersion, "the definition has another scope".to_owned());
        } else if !version.is_empty() && !versions.contains(version) {
            candidate
                .leave_out(Fate::OtherVersion, format!("the definition has no version {version}"));
        }
    }
    Ok(())
}
