//! Tests with invalid, truncated and damaged files.

use super::*;

#[test]
fn a_locked_database_cannot_be_opened_again() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("db");
    let disk = Arc::new(RealDisk);
    let first = open_real(&path, options(4096));
    let view = first.0.view();
    let error =
        Backend::open(Arc::clone(&disk) as Arc<dyn Disk>, &path, options(4096)).unwrap_err();
    assert!(matches!(error, Error::Locked { .. }), "{error}");
    drop((first, view));
    open_real(&path, options(4096));
}

#[test]
fn invalid_files_are_rejected_with_a_reason() {
    let open = |bytes: &[u8]| {
        Store::open(&disk_with(bytes), 4096, Model::new()).err().map(|error| error.to_string())
    };
    let disk = MemDisk::new();
    let mut rng = SeededRng::new(1);
    let mut store = Store::open(&disk, 4096, Model::new()).unwrap();
    for _ in 0..5 {
        store.random_entry(&mut rng, true);
        store.commit();
    }
    drop(store);
    let good = file_bytes(&disk);
    assert_eq!(open(&good), None);

    let text = open(&b"hello, this is not a database. ".repeat(500)).unwrap();
    assert!(text.starts_with("db is not a bolt database: magic 0x6120746f"), "{text}");

    let text = open(&good[..8 * 4096]).unwrap();
    assert!(text.starts_with("database db is truncated: it has 32768 bytes"), "{text}");

    let mut version = good.clone();
    version[20] = 3;
    version[4096 + 20] = 3;
    let text = open(&version).unwrap();
    assert!(text.contains("bolt format version 3, expected 2"), "{text}");

    let mut metas = good.clone();
    metas[60] ^= 1;
    metas[4096 + 60] ^= 1;
    let text = open(&metas).unwrap();
    assert!(text.starts_with("database db has no valid meta page: page 0: checksum"), "{text}");

    // The next commit would overflow this ID.
    let mut last = good.clone();
    last[4096 + 64..4096 + 72].fill(0xFF);
    super::fuzz::set_checksum(&mut last[4096..]);
    let text = open(&last).unwrap();
    assert!(
        text.contains("page 1 (offset 4096): transaction ID 18446744073709551615, expected"),
        "{text}"
    );

    // One valid meta page is enough, also if the page size must be found out to read it.
    for torn in [0, 4096] {
        let mut torn_bytes = good.clone();
        torn_bytes[torn..torn + 4096].fill(0xFF);
        assert_eq!(open(&torn_bytes), None);
    }

    // A database that has lost both meta pages is not a file whose creation was interrupted.
    let mut zeroed = good.clone();
    zeroed[..2 * 4096].fill(0);
    assert!(open(&zeroed).is_some());
}

#[test]
fn damaged_files_cause_errors_but_never_a_panic() {
    let mut rng = SeededRng::new(11);
    let disk = MemDisk::new();
    let mut store = Store::open(&disk, 1024, Model::new()).unwrap();
    for _ in 0..40 {
        store.random_entry(&mut rng, true);
    }
    for index in 0..3000u32 {
        store.put(Bucket::Key, &index.to_be_bytes(), vec![1; 20].into());
    }
    store.end_entry();
    store.commit();
    drop(store);
    let good = file_bytes(&disk);
    let mut rejected = 0;
    let seeds = seeds(600);
    let files = seeds.left();
    for seed in seeds {
        let mut rng = SeededRng::new(seed);
        let mut bytes = good.clone();
        let at = |rng: &mut SeededRng| rng.below(good.len() as u64) as usize;
        let page = |rng: &mut SeededRng| rng.below(good.len() as u64 / 1024) as usize * 1024;
        for _ in 0..1 + rng.below(3) {
            match rng.below(6) {
                0 => {
                    let at = at(&mut rng);
                    bytes[at] = rng.next_u64() as u8;
                }
                1 => {
                    // In the headers and elements.
                    let at = page(&mut rng) + rng.below(64) as usize;
                    bytes[at] ^= 1 << rng.below(8);
                }
                2 => {
                    let from = page(&mut rng);
                    let to = page(&mut rng);
                    bytes.copy_within(from..from + 1024, to);
                }
                3 => {
                    // A page in the wrong place, but with the number expected there.
                    let from = page(&mut rng);
                    let to = page(&mut rng);
                    bytes.copy_within(from..from + 1024, to);
                    bytes[to..to + 8].copy_from_slice(&(to as u64 / 1024).to_le_bytes());
                }
                4 => {
                    let at = page(&mut rng);
                    rng.fill(&mut bytes[at..at + 1024]);
                }
                _ => {
                    // A reference to another page.
                    let at = page(&mut rng) + 16 + 16 * rng.below(8) as usize + 8;
                    let to = rng.below(good.len() as u64 / 1024);
                    bytes[at..at + 8].copy_from_slice(&to.to_le_bytes());
                }
            }
        }
        let disk = disk_with(&bytes);
        let damage_later = rng.one_in(3);
        let opened = if damage_later {
            Store::open(&disk_with(&good), 1024, Model::new())
        } else {
            Store::open(&disk, 1024, Model::new())
        };
        let Ok(mut store) = opened else {
            rejected += 1;
            continue;
        };
        let target = if damage_later {
            // Damage while the member is running: pages are checked again when they are read.
            let disk = disk_with(&good);
            store = Store::open(&disk, 1024, Model::new()).unwrap();
            let file = disk.open(Path::new(PATH), OpenMode::ReadWrite).unwrap();
            file.write_all_at(&bytes, 0).unwrap();
            store
        } else {
            store
        };
        use_everything(target, &mut rng);
    }
    assert!(
        rejected > 100 || files < 600,
        "only {rejected} of {files} damaged files were rejected"
    );
}

#[test]
fn a_consistent_index_that_was_damaged_while_running_fails_the_commit() {
    const NAME: &[u8] = b"consistent_index";
    let disk = MemDisk::new();
    let mut rng = SeededRng::new(12);
    let mut store = Store::open(&disk, 4096, Model::new()).unwrap();
    // Make the bucket too large for the root page, which is only read once.
    store.put(Bucket::Meta, b"large", vec![1; 3000].into());
    store.random_entry(&mut rng, true);
    store.commit();
    let index = store.backend.committed_index();
    let mut bytes = file_bytes(&disk);
    let mut places = 0;
    for at in 0..bytes.len() - NAME.len() - 8 {
        if bytes[at..].starts_with(NAME) {
            bytes[at + NAME.len()] ^= 0x40;
            places += 1;
        }
    }
    assert!(places > 0, "the file must contain the index");
    let file = disk.open(Path::new(PATH), OpenMode::ReadWrite).unwrap();
    file.write_all_at(&bytes, 0).unwrap();
    store.writer.put(Bucket::Meta, b"another", Bytes::from_static(b"value"));
    store.writer.end_local();
    let error = store.committer.commit().unwrap_err();
    assert!(error.to_string().contains("the checksum of record"), "{error}");
    assert_eq!(store.backend.committed_index(), index);
    let error = store.committer.defragment().unwrap_err();
    assert!(error.to_string().contains("is damaged"), "{error}");
}

/// Reads and writes the database, ignoring the results.
pub(super) fn use_everything(mut store: Store, rng: &mut SeededRng) {
    let view = store.backend.view();
    for bucket in Bucket::ALL {
        let _ = view.scan(bucket, &[], None, &mut |_, _| ControlFlow::Continue(()));
        for _ in 0..5 {
            let _ = view.get(bucket, &random_key(rng));
            let _ = view.get(bucket, &(rng.below(3000) as u32).to_be_bytes());
        }
    }
    for index in 0..10u32 {
        let key = (index * 311).to_be_bytes();
        if rng.one_in(2) {
            store.writer.put(Bucket::Key, &key, Bytes::from_static(b"new"));
        } else {
            store.writer.delete(Bucket::Key, &key);
        }
    }
    store.writer.end_local();
    let _ = store.committer.commit();
    let _ = store.committer.defragment();
    let _ = store.committer.commit();
}
