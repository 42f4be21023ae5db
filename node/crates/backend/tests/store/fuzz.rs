//! Fuzz target: databases of etcd and of this crate with changed pages. The checksums of the meta
//! pages are right.

use ::fuzz::{below, overwrite, pick};

use super::*;

/// The page header and the meta page's fields; the checksum follows.
const META_BYTES: usize = 72;

#[test]
fn a_changed_database_is_rejected_or_can_be_used() {
    let of_etcd = include_bytes!("../../testdata/etcd-3.7.3.db").to_vec();
    let valid = [(4096, of_etcd), (1024, own_database())];
    ::fuzz::run("database pages", 300, |rng| {
        let (page_bytes, valid) = pick(rng, &valid);
        let mut bytes = valid.clone();
        let is_used = |page: &&mut [u8]| page.iter().any(|byte| *byte != 0);
        let mut pages: Vec<&mut [u8]> = bytes.chunks_mut(*page_bytes).filter(is_used).collect();
        for _ in 0..=rng.below(4) {
            let number = if rng.one_in(8) { below(rng, 2) } else { below(rng, pages.len()) };
            // Most of the structure of a page is at its start.
            let part = *pick(rng, &[16, META_BYTES, 256, *page_bytes]);
            overwrite(rng, &mut pages[number][..part]);
        }
        for meta in &mut pages[..2] {
            set_checksum(meta);
        }
        let disk = disk_with(&bytes);
        disk.set_capacity(Some(64 << 20));
        let Ok(store) = Store::open(&disk, *page_bytes, Model::new()) else {
            return false;
        };
        damage::use_everything(store, rng);
        true
    });
}

/// Makes the checksum of a meta page match its fields.
pub(super) fn set_checksum(meta: &mut [u8]) {
    let checksum = meta[16..META_BYTES].iter().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    });
    meta[META_BYTES..META_BYTES + 8].copy_from_slice(&checksum.to_le_bytes());
}

/// Has branch pages, overflow pages and free pages.
fn own_database() -> Vec<u8> {
    let disk = MemDisk::new();
    let mut rng = SeededRng::new(1);
    let mut store = Store::open(&disk, 1024, Model::new()).unwrap();
    store.put(Bucket::Key, b"large", vec![1; 5000].into());
    for _ in 0..8 {
        store.random_entry(&mut rng, false);
        store.commit();
    }
    drop(store);
    file_bytes(&disk)
}
