//! The membership in the database, in etcd's format.
//!
//! | bucket | key | value |
//! |---|---|---|
//! | `members` | ID in hexadecimal | member JSON |
//! | `members_removed` | ID in hexadecimal | `removed` |
//! | `cluster` | `clusterVersion` | `3.7.0` |
//! | `cluster` | `downgrade` | `{"target-version":"","enabled":false}` |
//! | `meta` | `confState` | raft's ConfState as JSON |
//! | `meta` | `storageVersion` | `3.7.0`, since etcd 3.6 |

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use backend::{Bucket, View, Writer};
use bytes::Bytes;
use raftpb::ConfState;

use crate::newer::{self, SERIES_MAX};
use crate::{DowngradeInfo, Error, Member, MemberId, Version, json};

const CLUSTER_VERSION: &[u8] = b"clusterVersion";
const DOWNGRADE: &[u8] = b"downgrade";
const CONF_STATE: &[u8] = b"confState";
const STORAGE_VERSION: &[u8] = b"storageVersion";
const TERM: &[u8] = b"term";
const REMOVED: &[u8] = b"removed";

/// The storage version is stored since 3.6; a database without one has version 3.5.
const STORAGE_VERSION_FIRST: Version = Version::new(3, 6);
const STORAGE_VERSION_NONE: Version = Version::new(3, 5);

pub(crate) type Members = (BTreeMap<MemberId, Member>, BTreeSet<MemberId>);

pub(crate) fn load_members(view: &View) -> Result<Members, Error> {
    let mut members = BTreeMap::new();
    for_each(view, Bucket::Members, |key, value| {
        let id = member_id_of("members", key)?;
        let mut member = json::decode_member(value)?;
        // The key is the ID; the JSON of very old members does not contain it.
        if member.id.0 == 0 {
            member.id = id;
        }
        members.insert(id, member);
        Ok(())
    })?;
    let mut removed = BTreeSet::new();
    for_each(view, Bucket::MembersRemoved, |key, _| {
        removed.insert(member_id_of("members_removed", key)?);
        Ok(())
    })?;
    Ok((members, removed))
}

/// Whether `meta/confState` has these voters and learners, in any order.
pub(crate) fn has_conf_state(view: &View, state: &ConfState) -> Result<bool, Error> {
    let stored = get(view, Bucket::Meta, CONF_STATE)?;
    let stored = stored.and_then(|value| json::decode_conf_state(&value).ok());
    Ok(stored.is_some_and(|mut stored| {
        stored.voters.sort_unstable();
        stored.learners.sort_unstable();
        stored == *state
    }))
}

pub(crate) fn load_cluster_version(view: &View) -> Result<Option<Version>, Error> {
    get(view, Bucket::Cluster, CLUSTER_VERSION)?
        .map(|value| String::from_utf8_lossy(&value).parse())
        .transpose()
}

pub(crate) fn load_downgrade(view: &View) -> Result<Option<DowngradeInfo>, Error> {
    let Some(value) = get(view, Bucket::Cluster, DOWNGRADE)? else {
        return Ok(None);
    };
    let info = json::decode_downgrade(&value)?;
    if info.enabled {
        info.target_version.parse::<Version>()?;
    }
    Ok(Some(info))
}

pub(crate) fn save_member(writer: &mut Writer, member: &Member) {
    let key = member.id.to_string();
    writer.put(Bucket::Members, key.as_bytes(), member.to_json().into());
}

/// Saves a member that the database may list as removed.
pub(crate) fn restore_member(writer: &mut Writer, member: &Member) {
    writer.delete(Bucket::MembersRemoved, member.id.to_string().as_bytes());
    save_member(writer, member);
}

pub(crate) fn delete_member(writer: &mut Writer, id: MemberId) {
    writer.delete(Bucket::Members, id.to_string().as_bytes());
}

pub(crate) fn remove_member(writer: &mut Writer, id: MemberId) {
    delete_member(writer, id);
    writer.put(Bucket::MembersRemoved, id.to_string().as_bytes(), Bytes::from_static(REMOVED));
}

pub(crate) fn save_cluster_version(writer: &mut Writer, version: &Version) {
    writer.put(Bucket::Cluster, CLUSTER_VERSION, version.to_string().into());
}

pub(crate) fn save_downgrade(writer: &mut Writer, info: &DowngradeInfo) {
    writer.put(Bucket::Cluster, DOWNGRADE, json::encode_downgrade(info).into());
}

/// Saves raft's configuration, which etcd expects in a database. Restores and crashes of etcd leave
/// an old value there, so this program never takes the voters from it.
pub fn save_conf_state(writer: &mut Writer, state: &ConfState) {
    writer.put(Bucket::Meta, CONF_STATE, json::encode_conf_state(state).into());
}

/// Returns the storage version stored in the database. As in etcd, an invalid one is ignored.
///
/// # Errors
/// A read error.
pub fn storage_version(view: &View) -> Result<Option<Version>, Error> {
    Ok(get(view, Bucket::Meta, STORAGE_VERSION)?
        .and_then(|value| String::from_utf8_lossy(&value).parse().ok()))
}

/// Returns the storage version of the database: the stored one; 3.5 if there is none but the
/// database has a term; `None` without either (a database of etcd 3.4, or a new one).
///
/// # Errors
/// A read error.
pub fn schema_version(view: &View) -> Result<Option<Version>, Error> {
    if let Some(version) = storage_version(view)? {
        return Ok(Some(version));
    }
    let term = get(view, Bucket::Meta, TERM)?;
    Ok(term.filter(|term| term.iter().any(|byte| *byte != 0)).map(|_| STORAGE_VERSION_NONE))
}

/// Checks that this program can open a database with this storage version.
///
/// # Errors
/// That of [`check_not_newer`], or [`Error::Migration`] for another unknown version.
pub fn check_schema(view: &View) -> Result<(), Error> {
    check_not_newer(view)?;
    match schema_version(view)? {
        None => Ok(()),
        Some(current) => check_plan(&current.to_minor(), &SERIES_MAX),
    }
}

/// Checks that the database is not that of a newer etcd. The storage version follows the cluster
/// version with a delay, in both directions, so either may be the higher one.
///
/// # Errors
/// [`Error::Newer`], or a read error.
pub fn check_not_newer(view: &View) -> Result<(), Error> {
    if let Some(version) = storage_version(view)? {
        newer::check("storage", &version)?;
    }
    // `Membership::load` reports a cluster version that cannot be read.
    match load_cluster_version(view) {
        Ok(Some(version)) => newer::check("cluster", &version),
        _ => Ok(()),
    }
}

/// Changes the storage version to `target`, up or down, and returns the previous one. `wal_needs`
/// is the oldest version that can read the entries in the WAL; the database must not go below it.
///
/// # Errors
/// [`Error::Migration`] with the reason; nothing has changed then.
pub fn migrate(
    view: &View,
    writer: &mut Writer,
    target: &Version,
    wal_needs: Option<&Version>,
) -> Result<Version, Error> {
    let Some(current) = schema_version(view)? else {
        return Err(Error::Migration(
            "cannot detect storage schema version: missing term information".to_owned(),
        ));
    };
    let target = target.to_minor();
    check_plan(&current.to_minor(), &target)?;
    if let Some(needs) = wal_needs
        && target < current
        && target < *needs
    {
        return Err(Error::Migration(format!(
            "cannot downgrade storage, WAL contains newer entries, as the target version ({target}) is lower than the version ({needs}) detected from WAL logs"
        )));
    }
    if target == current.to_minor() {
        return Ok(current);
    }
    // This field is the only difference between the storage versions 3.5, 3.6 and 3.7.
    if target < STORAGE_VERSION_FIRST {
        writer.delete(Bucket::Meta, STORAGE_VERSION);
    } else {
        writer.put(Bucket::Meta, STORAGE_VERSION, target.to_string().into());
    }
    Ok(current)
}

/// Checks that all versions between the two are supported.
fn check_plan(current: &Version, target: &Version) -> Result<(), Error> {
    if current.major != target.major {
        return Err(Error::Migration("changing major storage version is not supported".to_owned()));
    }
    for version in [current, target] {
        if *version < STORAGE_VERSION_NONE || *version > SERIES_MAX {
            return Err(Error::Migration(format!("version \"{version}\" is not supported")));
        }
    }
    Ok(())
}

fn get(view: &View, bucket: Bucket, key: &[u8]) -> Result<Option<Bytes>, Error> {
    view.get(bucket, key).map_err(|error| Error::Backend(error.to_string()))
}

fn for_each(
    view: &View,
    bucket: Bucket,
    mut each: impl FnMut(&[u8], &[u8]) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut result = Ok(());
    view.scan(bucket, &[], None, &mut |key, value| {
        result = each(key, value);
        if result.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })
    .map_err(|error| Error::Backend(error.to_string()))?;
    result
}

fn member_id_of(bucket: &'static str, key: &[u8]) -> Result<MemberId, Error> {
    std::str::from_utf8(key).ok().and_then(MemberId::from_hex).ok_or_else(|| Error::BadMemberKey {
        bucket,
        key: String::from_utf8_lossy(key).into_owned(),
    })
}
