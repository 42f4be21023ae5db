mod bits;
mod crash;
mod damage;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use platform::{Disk, OpenMode, RealDisk, Rng, SeededRng};
use raftpb::{ConfState, Entry, HardState};
use rustix::io::Errno;
use testplatform::{Fault, FaultOperation, MemDisk};

use super::*;

const DIR: &str = "/member/wal";
const METADATA: Metadata =
    Metadata { node_id: 0x8e9e_05c5_2164_694d, cluster_id: 0xcdf8_181e_3239_3d34 };

fn dir() -> &'static Path {
    Path::new(DIR)
}

fn entry(index: u64, term: u64, data: &[u8]) -> Entry {
    Entry { index, term, data: Bytes::copy_from_slice(data), ..Default::default() }
}

fn state(term: u64, vote: u64, commit: u64) -> HardState {
    HardState { term, vote, commit }
}

fn create(disk: &MemDisk) -> Wal {
    Wal::create(Arc::new(disk.clone()), dir(), METADATA).unwrap()
}

fn open(disk: &MemDisk) -> Result<(Wal, Recovered), Error> {
    Wal::open(Arc::new(disk.clone()), dir(), SnapshotRecord::default())
}

fn segments(disk: &MemDisk) -> Vec<String> {
    disk.read_dir(dir()).unwrap().into_iter().filter(|name| name.ends_with(".wal")).collect()
}

/// Changes one byte of a file, durably.
fn flip(disk: &dyn Disk, path: &Path, offset: u64) {
    let file = disk.open(path, OpenMode::ReadWrite).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ 0x10], offset).unwrap();
    file.sync_all().unwrap();
}

#[test]
fn create_makes_an_empty_log_once() {
    let disk = MemDisk::new();
    assert!(!exists(&disk, dir()).unwrap());
    drop(create(&disk));
    assert!(exists(&disk, dir()).unwrap());
    assert!(matches!(
        Wal::create(Arc::new(disk.clone()), dir(), METADATA),
        Err(Error::AlreadyExists { .. })
    ));
    let (_, recovered) = open(&disk).unwrap();
    assert_eq!(recovered, Recovered { metadata: METADATA, ..Default::default() });
    assert_eq!(valid_snapshots(&disk, dir()).unwrap(), [SnapshotRecord::default()]);
}

/// Saves and syncs entries of this size. Returns how many of the syncs wrote to a block for the first time,
/// and how far the written part of the segment reaches beyond the records.
fn first_writes(disk: &MemDisk, wal: &mut Wal, indexes: Range<u64>, bytes: usize) -> (usize, u64) {
    let inode = disk.inode(&dir().join(segments(disk).pop().unwrap())).unwrap().number;
    let end = || disk.written(inode).last().unwrap().end.next_multiple_of(4096);
    let mut count = 0;
    for index in indexes {
        let before = end();
        wal.save(None, &[entry(index, 1, &vec![7; bytes])]).unwrap();
        wal.sync().unwrap();
        count += usize::from(end() > before);
    }
    (count, end() - wal.written_bytes())
}

#[test]
fn small_syncs_write_to_blocks_that_were_written_before() {
    let disk = MemDisk::new();
    let mut wal = create(&disk);
    let (count, ahead) = first_writes(&disk, &mut wal, 1..301, 1000);
    assert!(count <= 5 && ahead <= 68 << 10, "{count} syncs, {ahead} bytes");
    // Large syncs write each byte once.
    assert!(first_writes(&disk, &mut wal, 301..311, 20_000).1 < 4096);
    disk.crash(&mut SeededRng::new(1));
    let (_, recovered) = open(&disk).unwrap();
    let sizes = recovered.entries.iter().map(|entry| entry.data.len());
    assert!(sizes.eq([1000; 300].into_iter().chain([20_000; 10])));
}

/// A mount point can be neither removed nor replaced, and the file system keeps `lost+found` in it.
#[test]
fn create_works_in_a_mount_point_and_reuses_leftovers() {
    let disk = MemDisk::new();
    disk.create_dir_all(&dir().join("lost+found")).unwrap();
    let reserved = disk.open(&dir().join("0.tmp"), OpenMode::Create).unwrap();
    reserved.allocate(0, 4096).unwrap();
    drop(reserved);
    let wal = create(&disk);
    wal.preallocation().run().unwrap();
    let first = "0000000000000000-0000000000000000.wal";
    assert_eq!(disk.read_dir(dir()).unwrap(), ["0.tmp", first, "lost+found"]);
    wal.discard().unwrap();
    assert_eq!(disk.read_dir(dir()).unwrap(), ["lost+found"]);
}

#[test]
fn a_late_preallocation_serves_the_next_cut_and_leaves_a_closed_log_alone() {
    let disk = MemDisk::new();
    let mut wal = create(&disk);
    wal.set_segment_bytes(1000);
    let late = wal.preallocation();
    let after_close = wal.preallocation();
    let mut index = 0;
    let mut fill = |wal: &mut Wal, count| {
        while segments(&disk).len() < count {
            index += 1;
            wal.save(None, &[entry(index, 1, &[7; 300])]).unwrap();
            wal.sync().unwrap();
        }
    };
    fill(&mut wal, 2);
    late.run().unwrap();
    assert_eq!(disk.read_dir(dir()).unwrap().len(), 4);
    fill(&mut wal, 3);
    drop(wal);
    after_close.run().unwrap();
    assert_eq!(
        disk.read_dir(dir()).unwrap(),
        [segments(&disk), vec!["synced".to_owned()]].concat()
    );
    assert_eq!(open(&disk).unwrap().1.entries.len() as u64, index);
}

#[test]
fn create_rejects_a_directory_with_foreign_files_and_leaves_them() {
    for name in ["notes.txt", "0.tmp", "x.tmp", "x.wal.broken"] {
        let disk = MemDisk::new();
        disk.create_dir_all(dir()).unwrap();
        let path = dir().join(name);
        let file = disk.open(&path, OpenMode::Create).unwrap();
        file.write_all_at(b"not written by a log", 0).unwrap();
        let refused = Wal::create(Arc::new(disk.clone()), dir(), METADATA);
        let Err(Error::ForeignFiles { names, .. }) = refused else {
            panic!("{name}: {refused:?}");
        };
        assert_eq!(names, [name]);
        assert_eq!(disk.read_dir(dir()).unwrap(), [name]);
        let kept = platform::read_all(&disk, &path, 100).unwrap();
        assert_eq!(kept, b"not written by a log");
    }
}

#[test]
fn entries_term_and_vote_need_a_sync_but_the_commit_index_does_not() {
    let disk = MemDisk::new();
    let mut wal = create(&disk);
    assert!(!wal.save(None, &[]).unwrap());
    assert!(!wal.save(Some(&HardState::default()), &[]).unwrap());
    assert!(wal.save(Some(&state(1, 0, 0)), &[]).unwrap());
    assert!(wal.save(Some(&state(1, 2, 0)), &[]).unwrap());
    assert!(wal.save(Some(&state(1, 2, 0)), &[entry(1, 1, b"a")]).unwrap());
    assert!(!wal.save(Some(&state(1, 2, 1)), &[]).unwrap());
}

#[test]
fn sync_writes_all_saves_with_one_write_and_one_fdatasync() {
    let disk = MemDisk::new();
    let mut wal = create(&disk);
    let before = disk.stats();
    for index in 1..=100 {
        wal.save(Some(&state(1, 1, index - 1)), &[entry(index, 1, &[7; 300])]).unwrap();
    }
    wal.sync().unwrap();
    wal.sync().unwrap();
    let after = disk.stats();
    // The second write is that of the file `synced`.
    assert_eq!((after.writes - before.writes, after.syncs - before.syncs), (2, 1));
}

#[test]
fn an_overwriting_entry_removes_the_entries_after_it() {
    let disk = MemDisk::new();
    let mut wal = create(&disk);
    wal.save(None, &[entry(1, 1, b"a"), entry(2, 1, b"b"), entry(3, 1, b"c")]).unwrap();
    wal.save(Some(&state(2, 1, 1)), &[entry(2, 2, b"B")]).unwrap();
    wal.sync().unwrap();
    assert_eq!(
        wal.reader().entries(1, 10, u64::MAX).unwrap(),
        [entry(1, 1, b"a"), entry(2, 2, b"B")]
    );
    drop(wal);
    let (_, recovered) = open(&disk).unwrap();
    assert_eq!(recovered.entries, [entry(1, 1, b"a"), entry(2, 2, b"B")]);
    assert_eq!(recovered.hard_state, state(2, 1, 1));
}

#[test]
fn a_full_segment_is_truncated_and_the_next_one_repeats_the_hard_state() {
    let disk = MemDisk::new();
    let mut wal = create(&disk);
    wal.set_segment_bytes(4096);
    for index in 1..=18 {
        wal.save(Some(&state(3, 7, index - 1)), &[entry(index, 3, &[index as u8; 1000])]).unwrap();
        if wal.should_preallocate() {
            wal.preallocation().run().unwrap();
        }
        wal.sync().unwrap();
    }
    let names = segments(&disk);
    assert_eq!(names.len(), 4);
    assert_eq!(names[1], "0000000000000001-0000000000000006.wal");
    let first = disk.open(&dir().join(&names[0]), OpenMode::Read).unwrap().len().unwrap();
    assert!((5000..6000).contains(&first), "truncated to {first} bytes");
    let file_len = |name: &String| {
        let file = disk.open(&dir().join(name), OpenMode::Read).unwrap();
        file.len().unwrap()
    };
    let full = names[..3].iter().map(file_len).sum::<u64>();
    let total = wal.written_bytes();
    assert!(
        (full + 3000..full + 4096).contains(&total),
        "{total} bytes, {full} of them in full segments"
    );
    let snapshot = SnapshotRecord { index: 17, term: 3, conf_state: Some(ConfState::default()) };
    wal.save_snapshot(&snapshot).unwrap();
    drop(wal);
    for name in &names[..3] {
        disk.remove_file(&dir().join(name)).unwrap();
    }
    assert_eq!(valid_snapshots(&disk, dir()).unwrap(), std::slice::from_ref(&snapshot));
    let (_, recovered) = Wal::open(Arc::new(disk.clone()), dir(), snapshot).unwrap();
    assert_eq!(recovered.entries, [entry(18, 3, &[18; 1000])]);
    assert_eq!((recovered.hard_state, recovered.metadata), (state(3, 7, 17), METADATA));
    assert!(matches!(open(&disk), Err(Error::SegmentNotFound { index: 0, .. })));
}

#[test]
fn a_snapshot_record_is_valid_once_it_is_committed() {
    let disk = MemDisk::new();
    let mut wal = create(&disk);
    let snapshot = |index, term| SnapshotRecord {
        index,
        term,
        conf_state: Some(ConfState { voters: vec![1, 2, 3], ..Default::default() }),
    };
    wal.save(Some(&state(1, 1, 2)), &[entry(1, 1, b"a"), entry(2, 1, b"b")]).unwrap();
    wal.save_snapshot(&snapshot(2, 1)).unwrap();
    wal.save_snapshot(&snapshot(50, 2)).unwrap();
    wal.save(None, &[entry(51, 2, b"z")]).unwrap();
    wal.sync().unwrap();
    assert_eq!(valid_snapshots(&disk, dir()).unwrap(), [SnapshotRecord::default(), snapshot(2, 1)]);
    let reader = wal.reader();
    assert_eq!(reader.entries(51, 60, 1).unwrap(), [entry(51, 2, b"z")]);
    assert!(
        matches!(reader.entries(1, 60, 1), Err(Error::Unavailable { from: 1 })),
        "entries before a gap must not be readable"
    );
    drop(wal);
    let after = |snapshot| {
        Wal::open(Arc::new(disk.clone()), dir(), snapshot).map(|(_, recovered)| recovered)
    };
    assert_eq!(after(snapshot(50, 2)).unwrap().entries, [entry(51, 2, b"z")]);
    assert!(matches!(after(snapshot(50, 1)), Err(Error::SnapshotMismatch { found: 2, .. })));
    assert!(matches!(after(snapshot(49, 1)), Err(Error::EntryMissing { found: 51, .. })));
    assert!(matches!(after(snapshot(51, 2)), Err(Error::SnapshotNotFound { .. })));
}

#[test]
fn a_log_continues_after_its_snapshot_if_an_older_entry_is_last() {
    let disk = MemDisk::new();
    let snapshot = SnapshotRecord { index: 15, term: 1, conf_state: Some(ConfState::default()) };
    let mut wal = create(&disk);
    wal.save_snapshot(&snapshot).unwrap();
    wal.save(Some(&state(1, 1, 15)), &[entry(3, 1, b"old")]).unwrap();
    wal.close().unwrap();
    let open = || Wal::open(Arc::new(disk.clone()), dir(), snapshot.clone()).unwrap();
    let next = [entry(16, 1, b"next")];
    let (mut wal, _) = open();
    wal.save(None, &next).unwrap();
    wal.close().unwrap();
    assert_eq!(open().1.entries, next);
}

/// The log holds entries appended by a leader without a quorum, then a snapshot from its successor.
#[test]
fn a_received_snapshot_replaces_the_entries_after_it() {
    let snapshot = SnapshotRecord { index: 3, term: 2, conf_state: Some(ConfState::default()) };
    let old = [1, 2, 3, 4, 5].map(|index| entry(index, 1, b"old"));
    let new = entry(4, 2, b"new");
    let log = |write: &dyn Fn(&mut Wal)| {
        let disk = MemDisk::new();
        let mut wal = create(&disk);
        wal.save(Some(&state(1, 1, 1)), &old).unwrap();
        write(&mut wal);
        wal.sync().unwrap();
        drop(wal);
        let (mut wal, recovered) =
            Wal::open(Arc::new(disk.clone()), dir(), snapshot.clone()).unwrap();
        // The log continues after the snapshot, and has the same contents after another start.
        let mut expected = recovered.entries.clone();
        let next = entry(4 + expected.len() as u64, 2, b"next");
        wal.save(None, std::slice::from_ref(&next)).unwrap();
        wal.sync().unwrap();
        drop(wal);
        expected.push(next);
        let (_, again) = Wal::open(Arc::new(disk.clone()), dir(), snapshot.clone()).unwrap();
        assert_eq!(again.entries, expected);
        recovered.entries
    };
    let committed = state(2, 0, 3);

    let entries = log(&|wal| {
        wal.save_snapshot(&snapshot).unwrap();
        wal.save(Some(&committed), &[]).unwrap();
    });
    assert_eq!(entries, [], "a received snapshot alone");

    // etcd writes entries before the hard state that commits the snapshot. A snapshot that this
    // member then takes at the same index replaces nothing.
    let entries = log(&|wal| {
        wal.save_snapshot(&snapshot).unwrap();
        wal.save(Some(&committed), std::slice::from_ref(&new)).unwrap();
        wal.save_snapshot(&snapshot).unwrap();
        wal.save(Some(&state(2, 0, 4)), &[]).unwrap();
    });
    assert_eq!(
        entries,
        std::slice::from_ref(&new),
        "a received snapshot and a new entry in one save"
    );

    // The process ended after the snapshot record. The old leader appended one more entry; then the
    // member received the snapshot again.
    for late in [4, 6] {
        let entries = log(&|wal| {
            wal.save_snapshot(&snapshot).unwrap();
            wal.save(Some(&state(1, 1, 1)), &[entry(late, 1, b"late")]).unwrap();
            wal.save_snapshot(&snapshot).unwrap();
            wal.save(Some(&committed), &[]).unwrap();
        });
        assert_eq!(entries, [], "a snapshot received twice, with entry {late} in between");
    }

    // A snapshot that this member took: the log has the entry at its index.
    let entries = log(&|wal| {
        let replaced = [3, 4].map(|index| entry(index, 2, b"new"));
        wal.save(Some(&committed), &replaced).unwrap();
        wal.save_snapshot(&snapshot).unwrap();
        wal.save(Some(&state(2, 0, 4)), &[]).unwrap();
    });
    assert_eq!(entries, [new], "a snapshot that this member took");
}

#[test]
fn open_fails_while_another_member_has_the_log_locked() {
    let disk = MemDisk::new();
    let wal = create(&disk);
    assert!(matches!(open(&disk), Err(Error::Locked { .. })));
    read(&disk, dir(), &SnapshotRecord::default()).unwrap();
    drop(wal);
    open(&disk).unwrap();
}

#[test]
fn purge_removes_only_released_segments() {
    let disk = MemDisk::new();
    let mut wal = create(&disk);
    wal.set_segment_bytes(2048);
    for index in 1..=30 {
        wal.sync().unwrap();
        wal.save(Some(&state(1, 1, index)), &[entry(index, 1, &[1; 1000])]).unwrap();
    }
    wal.sync().unwrap();
    let names = segments(&disk);
    assert_eq!(names.len(), 11, "{names:?}");
    let purge = |wal: &mut Wal| while wal.purge(5).unwrap().is_some() {};
    purge(&mut wal);
    assert_eq!(segments(&disk), names, "no segment was released yet");
    // The first segments begin with entries 1, 4 and 7, so the entries after 5 begin in the second.
    wal.release_to(5).unwrap();
    purge(&mut wal);
    assert_eq!(segments(&disk), names[1..]);
    wal.release_to(100).unwrap();
    assert!(wal.purge(0).unwrap().is_none(), "0 means no limit");
    wal.purge(5).unwrap();
    assert_eq!(segments(&disk), names[2..], "one at a time");
    purge(&mut wal);
    assert_eq!(segments(&disk), names[6..]);
    let read = |from| wal.reader().entries(from, 31, 1 << 20);
    assert!(matches!(read(18), Err(Error::Unavailable { from: 18 })));
    assert_eq!(read(19).unwrap().len(), 12);
}

#[test]
fn corruption_is_reported_with_file_and_offset() {
    let fresh = || {
        let disk = MemDisk::new();
        let mut wal = create(&disk);
        wal.set_segment_bytes(4096);
        for index in 1..=9 {
            wal.save(Some(&state(1, 1, 0)), &[entry(index, 1, &[index as u8; 1000])]).unwrap();
        }
        wal.close().unwrap();
        disk
    };
    let names = segments(&fresh());
    for name in &names {
        let path = dir().join(name);
        for offset in (0..2000).step_by(7) {
            let disk = fresh();
            flip(&disk, &path, offset);
            match open(&disk) {
                Err(Error::Corrupt { file, offset: frame, .. }) => {
                    assert_eq!(file, path);
                    assert!(
                        frame <= offset && offset < frame + 1100,
                        "damage at {offset} found at {frame}"
                    );
                }
                // Padding has no checksum. And a damaged length in the last frame that points
                // beyond the end of the file cannot be distinguished from a torn write if the
                // header of the record is damaged, too.
                Ok((_, recovered)) => {
                    assert!(
                        recovered.entries.len() == 9,
                        "{} entries, damage at {offset}",
                        recovered.entries.len()
                    );
                }
                Err(other) => panic!("damage at {offset} of {name}: {other}"),
            }
        }
    }
}

#[test]
fn a_torn_tail_is_truncated_and_a_copy_kept() {
    let disk = MemDisk::new();
    let mut wal = create(&disk);
    wal.save(Some(&state(1, 1, 0)), &[entry(1, 1, b"a")]).unwrap();
    wal.sync().unwrap();
    let end = {
        let path = dir().join(&segments(&disk)[0]);
        wal.set_unsafe_no_fsync(true);
        wal.save(None, &[entry(2, 1, &[9; 3000])]).unwrap();
        wal.sync().unwrap();
        let file = disk.open(&path, OpenMode::ReadWrite).unwrap();
        // The third kilobyte was never written to the disk.
        file.write_all_at(&[0; 1024], 2048).unwrap();
        path
    };
    drop(wal);
    assert_eq!(read(&disk, dir(), &SnapshotRecord::default()).unwrap().entries.len(), 1);
    let (mut wal, recovered) = open(&disk).unwrap();
    assert_eq!(recovered.entries, [entry(1, 1, b"a")]);
    let repair = recovered.repaired.expect("the torn tail was repaired");
    assert_eq!(repair.file, end);
    assert_eq!(disk.open(&end, OpenMode::Read).unwrap().len().unwrap(), repair.offset);
    assert_eq!(
        disk.open(&repair.copy, OpenMode::Read).unwrap().len().unwrap(),
        SEGMENT_BYTES.get()
    );
    wal.save(None, &[entry(2, 2, b"b")]).unwrap();
    wal.sync().unwrap();
    drop(wal);
    assert_eq!(open(&disk).unwrap().1.entries, [entry(1, 1, b"a"), entry(2, 2, b"b")]);
}

#[test]
fn a_full_disk_stops_the_log_and_keeps_synced_entries() {
    for spare in [0, 4096, 20_000, 70_000] {
        let disk = MemDisk::new();
        let mut wal = create(&disk);
        wal.set_segment_bytes(40_000);
        let mut synced = 0;
        // The first segment is preallocated with 64 MB; continue until the first small one.
        while segments(&disk).len() < 2 {
            synced += 1;
            wal.save(Some(&state(1, 1, 0)), &[entry(synced, 1, &[3; 900])]).unwrap();
            wal.sync().unwrap();
        }
        disk.set_capacity(Some(disk.used_bytes() + spare));
        let error = loop {
            let index = synced + 1;
            let result = wal
                .save(Some(&state(1, 1, 0)), &[entry(index, 1, &[3; 900])])
                .and_then(|_| wal.sync());
            match result {
                Ok(()) => synced = index,
                Err(error) => break error,
            }
        };
        let Error::Io { source, .. } = &error else { panic!("{error}") };
        assert_eq!(source.raw_os_error(), Some(Errno::NOSPC.raw_os_error()));
        assert!(matches!(
            wal.save(None, &[entry(synced + 2, 1, b"x")]),
            Err(Error::Stopped { .. })
        ));
        assert!(matches!(wal.sync(), Err(Error::Stopped { .. })));
        drop(wal);
        disk.set_capacity(None);
        disk.crash(&mut SeededRng::new(spare));
        let (mut wal, recovered) = open(&disk).unwrap();
        assert!(
            recovered.entries.len() as u64 >= synced,
            "recovered {} entries, {synced} were synced",
            recovered.entries.len()
        );
        wal.save(None, &[entry(recovered.entries.len() as u64 + 1, 2, b"on")]).unwrap();
        wal.sync().unwrap();
    }
}

#[test]
fn a_failed_sync_stops_the_log() {
    let disk = MemDisk::new();
    let mut wal = create(&disk);
    disk.inject(Fault {
        operation: FaultOperation::Sync,
        after: 0,
        forever: false,
        os_error: Errno::IO.raw_os_error(),
    });
    wal.save(None, &[entry(1, 1, b"a")]).unwrap();
    assert!(matches!(wal.sync(), Err(Error::Io { operation: "sync", .. })));
    assert!(
        matches!(wal.sync(), Err(Error::Stopped { .. })),
        "a second sync would succeed although the data is lost"
    );
    assert!(matches!(wal.save_snapshot(&SnapshotRecord::default()), Err(Error::Stopped { .. })));
}

#[test]
fn reader_returns_the_same_entries_as_a_model() {
    for seed in testplatform::seeds(0..20) {
        let mut rng = SeededRng::new(seed);
        let disk = MemDisk::new();
        let mut wal = create(&disk);
        wal.set_segment_bytes(300_000);
        let mut model: Vec<Entry> = Vec::new();
        for step in 0..120 {
            if rng.one_in(10) {
                model.truncate(rng.below(model.len() as u64 + 1) as usize);
            }
            let new: Vec<Entry> = (0..rng.below(12))
                .map(|n| {
                    entry(
                        model.len() as u64 + 1 + n,
                        step,
                        &vec![step as u8; rng.below(8000) as usize],
                    )
                })
                .collect();
            wal.save(None, &new).unwrap();
            // Truncating the model removes nothing from the log until a new entry overwrites it.
            model.extend(new.iter().cloned());
            if new.is_empty() {
                let next = entry(model.len() as u64 + 1, step, b"");
                wal.save(None, std::slice::from_ref(&next)).unwrap();
                model.push(next);
            }
            wal.sync().unwrap();
            let from = 1 + rng.below(model.len() as u64);
            let to = from + 1 + rng.below(model.len() as u64 + 2 - from);
            let bytes_max = rng.below(60_000);
            let found = wal.reader().entries(from, to, bytes_max).unwrap();
            let mut expected =
                model[from as usize - 1..(to as usize - 1).min(model.len())].to_vec();
            index::limit(&mut expected, bytes_max);
            assert!(
                !found.is_empty() && expected.starts_with(&found),
                "seed {seed}, {from}..{to} in {bytes_max}"
            );
            if to > model.len() as u64 + 1 || bytes_max > 0 {
                // The next call returns the following entries.
                let next = from + found.len() as u64;
                if next <= model.len() as u64 {
                    assert_eq!(
                        wal.reader().entries(next, next + 1, 0).unwrap()[0],
                        model[next as usize - 1]
                    );
                }
            }
        }
        assert!(matches!(
            wal.reader().entries(model.len() as u64 + 1, u64::MAX, 1),
            Err(Error::Unavailable { .. })
        ));
        drop(wal);
        let (wal, recovered) = open(&disk).unwrap();
        assert_eq!(recovered.entries, model);
        assert_eq!(
            wal.reader().entries(1, u64::MAX, u64::MAX).unwrap(),
            model,
            "entries read through the index after a restart"
        );
    }
}

fn payload(index: u64, term: u64) -> Vec<u8> {
    vec![(index + term) as u8; 1 + (index * 37 % 700) as usize]
}

/// Makes the calls with which etcd's package wrote `testdata/etcd-3.7.3`; see the README there.
fn etcd_scenario(mut save: impl FnMut(HardState, Option<Entry>, Option<SnapshotRecord>)) {
    let put = |index, term| Some(entry(index, term, &payload(index, term)));
    for index in 1..=60 {
        if index == 31 {
            save(state(2, 7, 25), None, None);
            save(state(2, 7, 26), None, None);
            // A new leader replaces three entries.
            (28..=30).for_each(|index| save(state(2, 7, 25), put(index, 2), None));
        }
        let term = if index > 30 { 2 } else { 1 };
        let mut new = put(index, term);
        if let (3, Some(entry)) = (index, &mut new) {
            entry.entry_type = raftpb::EntryType::EntryConfChange as i32;
        }
        let conf_state =
            ConfState { voters: vec![1, 2, 3], learners: vec![4], ..Default::default() };
        let snapshot = SnapshotRecord { index: 15, term: 1, conf_state: Some(conf_state) };
        save(state(term, 7, index - 1), new, (index == 20).then_some(snapshot));
    }
}

fn etcd_entries() -> Vec<Entry> {
    let mut entries: Vec<Entry> = Vec::new();
    etcd_scenario(|_, new, _| {
        if let Some(new) = new {
            entries.truncate(new.index as usize - 1);
            entries.push(new);
        }
    });
    entries
}

fn etcd_log_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/etcd-3.7.3")
}

#[test]
fn opens_and_continues_a_log_written_by_etcd() {
    let snapshots = valid_snapshots(&RealDisk, &etcd_log_dir()).unwrap();
    assert_eq!(
        snapshots.iter().map(|snapshot| (snapshot.index, snapshot.term)).collect::<Vec<_>>(),
        [(0, 0), (15, 1)]
    );
    assert_eq!(snapshots[1].conf_state.as_ref().unwrap().learners, [4]);
    let recovered = read(&RealDisk, &etcd_log_dir(), &SnapshotRecord::default()).unwrap();
    assert_eq!(recovered.entries, etcd_entries());
    assert_eq!((recovered.hard_state, recovered.metadata), (state(2, 7, 59), METADATA));
    assert_eq!(
        read(&RealDisk, &etcd_log_dir(), &snapshots[1]).unwrap().entries,
        etcd_entries()[15..]
    );

    let copy = tempfile::tempdir().unwrap();
    for name in RealDisk.read_dir(&etcd_log_dir()).unwrap() {
        std::fs::copy(etcd_log_dir().join(&name), copy.path().join(&name)).unwrap();
    }
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let (mut wal, _) = Wal::open(disk.clone(), copy.path(), snapshots[1].clone()).unwrap();
    assert!(matches!(
        Wal::open(disk.clone(), copy.path(), snapshots[1].clone()),
        Err(Error::Locked { .. })
    ));
    wal.set_segment_bytes(6000);
    for index in 61..=80 {
        wal.save(Some(&state(3, 1, index)), &[entry(index, 3, &payload(index, 3))]).unwrap();
        wal.sync().unwrap();
    }
    wal.close().unwrap();
    let (wal, recovered) = Wal::open(disk, copy.path(), SnapshotRecord::default()).unwrap();
    assert_eq!(recovered.entries.len(), 80);
    assert_eq!(wal.reader().entries(58, 81, u64::MAX).unwrap(), recovered.entries[57..]);
}

#[test]
fn writes_the_same_bytes_as_etcd() {
    let parent = tempfile::tempdir().unwrap();
    let ours = parent.path().join("wal");
    let mut wal = Wal::create(Arc::new(RealDisk), &ours, METADATA).unwrap();
    wal.set_segment_bytes(6000);
    etcd_scenario(|hard_state, new, snapshot| {
        if wal.save(Some(&hard_state), new.as_slice()).unwrap() {
            wal.sync().unwrap();
        }
        if let Some(snapshot) = snapshot {
            wal.save_snapshot(&snapshot).unwrap();
        }
    });
    wal.close().unwrap();
    let names = RealDisk.read_dir(&etcd_log_dir()).unwrap();
    assert_eq!(RealDisk.read_dir(&ours).unwrap(), [&names[..], &["synced".to_owned()]].concat());
    for name in names {
        let [ours, theirs] = [&ours, &etcd_log_dir()]
            .map(|dir| platform::read_all(&RealDisk, &dir.join(&name), 1 << 20).unwrap());
        let differ = ours.iter().zip(&theirs).position(|(a, b)| a != b);
        assert_eq!((ours.len(), differ), (theirs.len(), None), "{name}");
    }
}

/// Calls every function that reads the log. None may panic or use unbounded memory, whatever the
/// files hold.
fn read_everything(disk: &MemDisk) {
    let _ = valid_snapshots(disk, dir());
    for index in [0, 15, u64::MAX - 1] {
        let _ = read(disk, dir(), &SnapshotRecord { index, term: 1, conf_state: None });
    }
    if let Ok((mut wal, recovered)) = open(disk) {
        for (from, to) in [(0, 1), (1, 10), (20, u64::MAX), (1, u64::MAX)] {
            let _ = wal.reader().entries(from, to, 1 << 20);
        }
        let next = recovered.entries.len() as u64 + 1;
        wal.save(None, &[entry(next, u64::MAX, b"on")]).unwrap();
        wal.close().unwrap();
        assert_eq!(open(disk).unwrap().1.entries.len() as u64, next);
    }
}

#[test]
fn a_damaged_log_never_causes_a_panic() {
    for seed in testplatform::seeds(0..400) {
        let mut rng = SeededRng::new(seed);
        let disk = MemDisk::new();
        disk.create_dir_all(dir()).unwrap();
        for name in RealDisk.read_dir(&etcd_log_dir()).unwrap() {
            if rng.one_in(10) {
                continue;
            }
            let mut bytes = std::fs::read(etcd_log_dir().join(&name)).unwrap();
            for _ in 0..rng.below(4) {
                let start = rng.below(bytes.len() as u64) as usize;
                let end = (start + 1 + rng.below(64) as usize).min(bytes.len());
                if rng.one_in(2) {
                    bytes[start..end].fill(0)
                } else {
                    rng.fill(&mut bytes[start..end])
                }
            }
            if rng.one_in(5) {
                bytes.truncate(rng.below(bytes.len() as u64) as usize);
            }
            let file = disk.open(&dir().join(&name), OpenMode::Create).unwrap();
            file.write_all_at(&bytes, 0).unwrap();
        }
        read_everything(&disk);
    }
}

/// The log of a malicious or faulty writer: valid checksums over invalid records.
#[test]
fn invalid_records_with_valid_checksums_never_cause_a_panic() {
    use record::{encode, encode_crc, kind};
    for seed in testplatform::seeds(0..2000) {
        let mut rng = SeededRng::new(seed);
        let mut bytes = Vec::new();
        let mut crc = 0;
        encode_crc(&mut bytes, 0);
        METADATA.encode(&mut bytes, &mut crc);
        SnapshotRecord::default().encode(&mut bytes, &mut crc);
        for _ in 0..rng.below(8) {
            let number = |rng: &mut SeededRng| match rng.below(4) {
                0 => u64::MAX - rng.below(2),
                1 => rng.next_u64(),
                _ => rng.below(4),
            };
            let a = number(&mut rng);
            let b = number(&mut rng);
            match rng.below(5) {
                0 => SnapshotRecord { index: a, term: b, conf_state: None }
                    .encode(&mut bytes, &mut crc),
                1 => encode(&mut bytes, &mut crc, rng.below(8) as i64, &state(a, b, a)),
                2 => encode(&mut bytes, &mut crc, kind::STATE, &state(1, b, a)),
                _ => encode(&mut bytes, &mut crc, kind::ENTRY, &entry(a, b, b"x")),
            }
        }
        let disk = MemDisk::new();
        disk.create_dir_all(dir()).unwrap();
        let path = dir().join("0000000000000000-0000000000000000.wal");
        disk.open(&path, OpenMode::Create).unwrap().write_all_at(&bytes, 0).unwrap();
        read_everything(&disk);
    }
}
