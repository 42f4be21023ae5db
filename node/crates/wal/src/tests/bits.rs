//! Every bit of a log is flipped, including those of lengths and types, which have no checksum.

use raftpb::EntryType;

use super::*;

/// Several segments with every type of record. The entries have many lengths, because one bit can turn a
/// power of two into the zero that ends a log.
fn log(term: u64) -> MemDisk {
    let disk = MemDisk::new();
    let mut wal = create(&disk);
    wal.set_segment_bytes(1024);
    for index in 1..=22 {
        let mut entry = entry(index, term, &vec![7; index as usize - 1]);
        if index % 5 == 0 {
            entry.entry_type = EntryType::EntryConfChange.into();
        }
        let vote = if index < 3 { 0 } else { METADATA.node_id };
        wal.save(Some(&state(term, vote, index)), &[entry]).unwrap();
        wal.sync().unwrap();
    }
    let conf_state = Some(ConfState::default());
    wal.save_snapshot(&SnapshotRecord { index: 20, term, conf_state }).unwrap();
    wal.save(None, &[entry(23, term, b"")]).unwrap();
    wal.close().unwrap();
    assert!(segments(&disk).len() > 1);
    disk
}

#[test]
fn a_flipped_bit_is_an_error_or_changes_nothing() {
    // 2 is also the type of an entry.
    let disk = log(2);
    let contents = || {
        let recovered = read(&disk, dir(), &SnapshotRecord::default()).ok()?;
        Some((recovered, valid_snapshots(&disk, dir()).ok()?))
    };
    let expected = contents().unwrap();
    let mut unnoticed = Vec::new();
    for name in segments(&disk) {
        let file = disk.open(&dir().join(&name), OpenMode::ReadWrite).unwrap();
        let mut bytes = vec![0; 2048];
        file.set_len(2048).unwrap();
        assert_eq!(contents().as_ref(), Some(&expected), "the log is whole without a flipped bit");
        file.read_exact_at(&mut bytes, 0).unwrap();
        bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1);
        for (offset, byte) in (0..).zip(bytes) {
            for bit in 0..8 {
                file.write_all_at(&[byte ^ (1 << bit)], offset).unwrap();
                if contents().is_some_and(|found| found != expected) {
                    unnoticed.push(format!("{name}: bit {bit} of byte {offset}"));
                }
            }
            file.write_all_at(&[byte], offset).unwrap();
        }
    }
    assert!(unnoticed.is_empty(), "{} bits: {unnoticed:#?}", unnoticed.len());
}

#[test]
fn a_hard_state_may_have_any_term() {
    for term in [1, 2, 3, 1 << 32, u64::MAX] {
        assert_eq!(open(&log(term)).unwrap().1.hard_state.term, term);
    }
}

#[test]
fn a_segment_that_was_continued_without_its_first_records_opens() {
    for len in [0, 16] {
        let disk = log(2);
        let last = dir().join(segments(&disk).pop().unwrap());
        disk.open(&last, OpenMode::ReadWrite).unwrap().set_len(len).unwrap();
        let (mut wal, recovered) = open(&disk).unwrap();
        let next = entry(recovered.entries.len() as u64 + 1, 3, b"");
        wal.save(Some(&state(3, 0, 1)), std::slice::from_ref(&next)).unwrap();
        wal.close().unwrap();
        assert_eq!(open(&disk).unwrap().1.entries.last(), Some(&next));
    }
}
