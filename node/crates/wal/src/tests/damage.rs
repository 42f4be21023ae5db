//! Damage that looks like a torn write, or like the end of the log.

use super::*;

const SEGMENT: &str = "0000000000000000-0000000000000000.wal";

/// A log whose entries have sectors of zeros, and the offsets at which they begin and end.
fn log(count: u64) -> (MemDisk, Vec<u64>) {
    let disk = MemDisk::new();
    let mut wal = create(&disk);
    let mut offsets = vec![wal.written_bytes()];
    for index in 1..=count {
        wal.save(None, &[entry(index, 1, &[b"value", &[0; 1100][..]].concat())]).unwrap();
        wal.sync().unwrap();
        offsets.push(wal.written_bytes());
    }
    // So that the tests copy and compare little.
    disk.open(&dir().join(SEGMENT), OpenMode::ReadWrite).unwrap().set_len(8192).unwrap();
    (disk, offsets)
}

fn content(disk: &MemDisk, name: &str) -> Vec<u8> {
    platform::read_all(disk, &dir().join(name), 1 << 20).unwrap()
}

fn overwrite(disk: &MemDisk, name: &str, offset: u64, bytes: &[u8]) {
    let file = disk.open(&dir().join(name), OpenMode::Create).unwrap();
    file.write_all_at(bytes, offset).unwrap();
    file.sync_all().unwrap();
}

fn assert_damaged_at(disk: &MemDisk, frame: u64) {
    let before = content(disk, SEGMENT);
    for error in [read(disk, dir(), &SnapshotRecord::default()).err(), open(disk).err()] {
        assert!(
            matches!(error, Some(Error::Corrupt { offset, .. }) if offset == frame),
            "{error:?}"
        );
    }
    assert!(content(disk, SEGMENT) == before, "the segment was changed");
}

#[test]
fn damage_to_a_synced_record_is_no_torn_write() {
    for at in 0..3 {
        let (disk, offsets) = log(3);
        flip(&disk, &dir().join(SEGMENT), offsets[at] + 100);
        assert_damaged_at(&disk, offsets[at]);

        let (disk, _) = log(3);
        let file = disk.open(&dir().join(SEGMENT), OpenMode::ReadWrite).unwrap();
        file.set_len(offsets[at] + 100).unwrap();
        assert_damaged_at(&disk, offsets[at]);
    }
}

#[test]
fn zeros_before_a_synced_record_are_not_the_end_of_the_log() {
    for is_reopened in [false, true] {
        let (disk, offsets) = log(3);
        if is_reopened {
            overwrite(&disk, names::SYNCED, 0, b"invalid");
            open(&disk).unwrap();
        }
        overwrite(&disk, SEGMENT, offsets[1], &[0; 512]);
        assert_damaged_at(&disk, offsets[1]);
    }
}

#[test]
fn a_note_next_to_an_older_copy_of_the_log_is_no_damage() {
    let (disk, offsets) = log(1);
    overwrite(&disk, names::SYNCED, 0, &content(&log(5).0, names::SYNCED));
    // A copy of a running member can have a part of later records after a gap.
    overwrite(&disk, SEGMENT, offsets[1] + 1024, &[7; 512]);
    let (mut wal, recovered) = open(&disk).unwrap();
    assert_eq!(recovered.entries.len(), 1);
    // Nor does the old note come back after a power failure.
    wal.set_unsafe_no_fsync(true);
    wal.save(None, &[entry(2, 1, &[9; 2000])]).and_then(|_| wal.sync()).unwrap();
    for seed in 0..50 {
        open(&disk.crashed(&mut SeededRng::new(seed))).unwrap();
    }
}

#[test]
fn a_torn_write_after_records_that_etcd_has_appended_is_cut_off() {
    let (disk, offsets) = log(3);
    overwrite(&disk, names::SYNCED, 0, &content(&log(1).0, names::SYNCED));
    flip(&disk, &dir().join(SEGMENT), offsets[2] + 100);
    assert_eq!(open(&disk).unwrap().1.entries.len(), 2);
}

#[test]
fn a_damaged_note_is_ignored() {
    for offset in 0..40 {
        let (disk, offsets) = log(2);
        flip(&disk, &dir().join(names::SYNCED), offset);
        flip(&disk, &dir().join(SEGMENT), offsets[1] + 100);
        assert_eq!(read(&disk, dir(), &SnapshotRecord::default()).unwrap().entries.len(), 1);
    }
}

#[test]
fn without_a_note_nothing_is_cut_that_the_database_has_applied() {
    for is_torn in [true, false] {
        let (disk, offsets) = log(3);
        disk.remove_file(&dir().join(names::SYNCED)).unwrap();
        overwrite(
            &disk,
            SEGMENT,
            offsets[1] + if is_torn { 100 } else { 0 },
            &[u8::from(is_torn); 64],
        );
        let before = content(&disk, SEGMENT);
        let after = SnapshotRecord::default();
        match Wal::open_durable_to(Arc::new(disk.clone()), dir(), after, 2).unwrap_err() {
            Error::Corrupt { offset, .. } if is_torn => assert_eq!(offset, offsets[1]),
            Error::Behind { last: 1, durable: 2 } if !is_torn => {}
            error => panic!("{error}"),
        }
        assert!(content(&disk, SEGMENT) == before, "the segment was changed");
    }
}

/// The fixture is the file that `log(3)` left in version 0.3.0. Never record it again.
#[test]
fn the_note_of_a_release_is_read() {
    let (disk, offsets) = log(3);
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/synced-0.3.0");
    disk.remove_file(&dir().join(names::SYNCED)).unwrap();
    overwrite(&disk, names::SYNCED, 0, &std::fs::read(fixture).unwrap());
    overwrite(&disk, SEGMENT, offsets[1], &[0; 512]);
    assert_damaged_at(&disk, offsets[1]);
}
