//! Fuzz target: a `.snap` file that etcd wrote, with changed bytes, or with changed content whose
//! checksum is right.

use std::path::Path;
use std::sync::Arc;

use ::fuzz::{Rng as _, mutate};
use platform::{Disk as _, OpenMode};
use prost::Message as _;
use testplatform::MemDisk;

use crate::{SnapFile, Snapshotter, position, read};

const VALID: &[u8] = include_bytes!("../testdata/0000000000000005-000000000000a3f1.snap");

#[test]
fn a_changed_snapshot_is_set_aside_or_can_be_saved_again() {
    let dir = Path::new("/snap");
    let path = dir.join("0000000000000005-000000000000a3f1.snap");
    ::fuzz::run("snapshot", 5_000, |rng| {
        let mut bytes = VALID.to_vec();
        if rng.one_in(3) {
            mutate(rng, &mut bytes);
        } else {
            let mut data = SnapFile::decode(VALID).unwrap().data.unwrap().to_vec();
            mutate(rng, &mut data);
            let crc = Some(crc32c::crc32c(&data));
            let data = Some(data.into());
            bytes = SnapFile { crc, data }.encode_to_vec();
        }
        let disk = MemDisk::new();
        disk.create_dir_all(dir).unwrap();
        let file = disk.open(&path, OpenMode::Create).unwrap();
        file.write_all_at(&bytes, 0).unwrap();
        let snapshotter = Snapshotter::new(Arc::new(disk.clone()), dir);
        let Ok(snapshot) = read(&disk, &path) else {
            let newest = snapshotter.load_newest_available([(0xa3f1, 5)]).unwrap();
            assert_eq!((newest.snapshot, newest.broken.len()), (None, 1));
            return false;
        };
        if !snapshot.is_empty() {
            snapshotter.save(&snapshot).unwrap();
            let newest = snapshotter.load_newest_available([position(&snapshot)]);
            assert_eq!(newest.unwrap().snapshot, Some(snapshot));
        }
        true
    });
}
