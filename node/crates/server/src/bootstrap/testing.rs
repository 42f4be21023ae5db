//! Fixtures for the tests of this crate: a cluster of one member, and its snapshots.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use backend::{Backend, Bucket, Writer};
use membership::Membership;
use platform::Disk;
use raftpb::{ConfState, Entry, HardState, Snapshot, SnapshotMetadata};
use wal::SnapshotRecord;

use crate::bootstrap::{Bootstrapped, Error, Start, bootstrap};
use crate::config::Config;

pub(crate) fn config() -> Config {
    let mut config = Config::default();
    config.storage.data_dir = PathBuf::from("/data");
    config
}

pub(crate) fn seed(config: &Config) -> Membership {
    let by_name = config.cluster.peer_urls_by_name();
    let mut membership = Membership::seed(&by_name, &config.cluster.initial_cluster_token, 1)
        .expect("a cluster of one");
    let id = membership.member_by_name(&config.cluster.name).expect("this member").id;
    let cluster_id = membership.cluster_id();
    membership.set_ids(id, cluster_id);
    membership
}

pub(crate) fn new_member(disk: &Arc<dyn Disk>) -> Bootstrapped {
    bootstrap(disk, &config(), Start::New(seed(&config()))).expect("a first start")
}

pub(crate) fn restart(disk: &Arc<dyn Disk>) -> Result<Bootstrapped, Error> {
    bootstrap(disk, &config(), Start::Restart)
}

/// Entries that are larger than a sector.
pub(crate) fn entries(indexes: RangeInclusive<u64>, term: u64) -> Vec<Entry> {
    let entry = |index| Entry { index, term, data: vec![7; 700].into(), ..Entry::default() };
    indexes.map(entry).collect()
}

pub(crate) fn metadata(index: u64) -> SnapshotMetadata {
    let id = seed(&config()).local_id().0;
    let conf_state = Some(ConfState { voters: vec![id], ..ConfState::default() });
    SnapshotMetadata { conf_state, index, term: 1 }
}

/// Writes a snapshot at this index, and the commit index, as the WAL writer does.
pub(crate) fn save_snapshot(bootstrapped: &mut Bootstrapped, index: u64) {
    let metadata = metadata(index);
    let record = SnapshotRecord { index, term: 1, conf_state: metadata.conf_state.clone() };
    let snapshot = Snapshot { metadata: Some(metadata), ..Snapshot::default() };
    bootstrapped.snapshotter.save(&snapshot).expect("a snapshot file");
    bootstrapped.wal.save_snapshot(&record).expect("its record");
    let hard_state = HardState { term: 1, vote: 0, commit: 50 };
    bootstrapped.wal.save(Some(&hard_state), &[]).expect("a write");
    bootstrapped.wal.sync().expect("a sync");
}

/// Writes a database with this applied index, as a leader would send it.
pub(crate) fn received_database(disk: &Arc<dyn Disk>, path: &Path, index: u64) {
    let (backend, mut writer, mut committer) =
        Backend::open(disk.clone(), path, backend::Options::default()).expect("a database");
    write_applied(&mut writer, index);
    committer.commit().expect("a commit");
    assert_eq!(backend.committed_index(), index);
}

/// Writes the members and this applied index.
pub(crate) fn write_applied(writer: &mut Writer, index: u64) {
    let conf_state = metadata(index).conf_state.expect("created above");
    membership::store::save_conf_state(writer, &conf_state);
    for member in seed(&config()).members() {
        let key = member.id.to_string();
        writer.put(Bucket::Members, key.as_bytes(), member.to_json().into());
    }
    writer.end_entry(index, 1);
}
