//! Fuzz target: segments that etcd wrote, with changed bytes, or with changed records whose
//! checksums are right.

use std::path::Path;
use std::sync::Arc;

use ::fuzz::{Rng as _, SeededRng, below, mutate};
use platform::{Disk as _, OpenMode};
use prost::Message as _;
use raftpb::Entry;
use testplatform::MemDisk;

use crate::record::{Record, frame_size, kind};
use crate::{SnapshotRecord, Wal};

const DIR: &str = "/wal";

#[test]
fn a_changed_log_is_rejected_or_can_be_continued() {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/etcd-3.7.3");
    let files = std::fs::read_dir(source).unwrap().map(Result::unwrap);
    let mut files: Vec<_> = files.collect();
    files.sort_by_key(|file| file.file_name());
    let valid = files.iter().map(|file| std::fs::read(file.path()).unwrap());
    let valid: Vec<Vec<u8>> = valid.collect();
    ::fuzz::run("WAL", 500, |rng| {
        let mut segments = valid[..1 + below(rng, valid.len())].to_vec();
        let changed = below(rng, segments.len());
        if rng.one_in(3) {
            mutate(rng, &mut segments[changed]);
        } else {
            change_records(rng, &mut segments, changed);
        }
        let disk = MemDisk::new();
        disk.create_dir_all(Path::new(DIR)).unwrap();
        // No checksum covers the names.
        let first = if rng.one_in(10) { u64::MAX - (segments.len() as u64 - 1) } else { 0 };
        for (number, (file, bytes)) in files.iter().zip(&segments).enumerate() {
            let name = file.file_name().into_string().unwrap();
            let name = format!("{:016x}{}", first + number as u64, &name[16..]);
            let file = disk.open(&Path::new(DIR).join(name), OpenMode::Create);
            file.unwrap().write_all_at(bytes, 0).unwrap();
        }
        let mut snapshots = crate::valid_snapshots(&disk, Path::new(DIR)).unwrap_or_default();
        snapshots.push(SnapshotRecord::default());
        open_and_continue(&disk, ::fuzz::pick(rng, &snapshots))
    });
}

fn open_and_continue(disk: &MemDisk, after: &SnapshotRecord) -> bool {
    let open = || Wal::open(Arc::new(disk.clone()), Path::new(DIR), after.clone());
    let Ok((mut wal, recovered)) = open() else {
        return false;
    };
    let mut entries = recovered.entries;
    let mut last = after.index;
    for entry in &entries {
        last += 1;
        assert_eq!(entry.index, last);
    }
    assert!(wal.last_index() >= last, "{} after {last}", wal.last_index());
    if let Some(first) = entries.first()
        && let Ok(read) = wal.reader().entries(first.index, last + 1, u64::MAX)
    {
        assert_eq!(read, entries[..read.len()]);
    }
    entries.push(Entry { index: last + 1, term: 1 << 40, ..Entry::default() });
    wal.save(None, &entries[entries.len() - 1..]).unwrap();
    wal.close().unwrap();
    let (mut wal, recovered) = open().unwrap();
    assert_eq!(recovered.entries, entries);

    // The other steps of the writer that have assertions: a new segment, a snapshot and its release.
    wal.set_segment_bytes(1);
    let index = last + 1;
    wal.save(None, &entries[entries.len() - 1..]).unwrap();
    let conf_state = Some(Default::default());
    wal.save_snapshot(&SnapshotRecord { index, term: 1 << 40, conf_state }).unwrap();
    wal.release_to(index).unwrap();
    wal.purge(1).unwrap();
    wal.close().unwrap();
    true
}

fn change_records(rng: &mut SeededRng, segments: &mut [Vec<u8>], changed: usize) {
    let mut crc = 0;
    for (number, segment) in segments.iter_mut().enumerate() {
        let mut records = records_of(segment);
        if number == changed {
            let one = below(rng, records.len());
            let other = below(rng, records.len());
            match rng.below(8) {
                0 => drop(records.remove(one)),
                1 => records.swap(one, other),
                2 => records.insert(one, records[other].clone()),
                3 => records[one].kind = Some(rng.below(7) as i64),
                _ => {
                    // The numbers of a message are at its start.
                    let mut start = records[one].data.take().unwrap_or_default().to_vec();
                    let rest = start.split_off(start.len().min(24));
                    mutate(rng, &mut start);
                    records[one].data = Some([start, rest].concat().into());
                }
            }
        }
        segment.clear();
        for mut record in records {
            if record.kind != Some(kind::CRC) {
                crc = crc32c::crc32c_append(crc, record.data.as_deref().unwrap_or_default());
            }
            record.crc = Some(crc);
            let length = record.encoded_len() as u64;
            let pad = length.wrapping_neg() % 8;
            let flag = if pad == 0 { 0 } else { (0x80 | pad) << 56 };
            segment.extend((length | flag).to_le_bytes());
            segment.extend(record.encode_to_vec());
            segment.resize(segment.len() + pad as usize, 0);
        }
    }
}

fn records_of(mut segment: &[u8]) -> Vec<Record> {
    let mut records = Vec::new();
    while let Some((header, rest)) = segment.split_first_chunk()
        && let (length @ 1.., pad) = frame_size(u64::from_le_bytes(*header))
    {
        records.push(Record::decode(&rest[..length as usize]).unwrap());
        segment = &rest[(length + pad) as usize..];
    }
    records
}
