//! Crash tests on a simulated disk that loses unsynced data, fails or is full: committed data must
//! survive, complete.

use super::*;

#[test]
fn after_a_power_failure_a_batch_is_complete_or_missing() {
    for seed in seeds(150) {
        let mut rng = SeededRng::new(seed);
        let disk = MemDisk::new();
        let page_bytes = [1024, 4096][rng.below(2) as usize];
        let mut store = Store::open(&disk, page_bytes, Model::new()).unwrap();
        let mut before = Model::new();
        let mut view = None;
        for _ in 0..10 {
            for _ in 0..1 + rng.below(3) {
                store.random_entry(&mut rng, false);
            }
            // Sometimes a reader keeps the pages of an older tree in use.
            if rng.one_in(4) {
                view = Some(store.backend.view());
            } else if rng.one_in(3) {
                view = None;
            }
            let operation = [FaultOperation::Write, FaultOperation::Sync][rng.below(2) as usize];
            let after = rng.below(if operation == FaultOperation::Write { 8 } else { 3 });
            let forever = rng.one_in(2);
            disk.inject(Fault { operation, after, forever, os_error: 5 });
            let result = store.committer.commit();
            disk.clear_faults();
            match result {
                Ok(_) => {}
                Err(_) if rng.one_in(2) => {
                    // The disk works again: retry the same batch.
                    let seen = store.backend.view();
                    let expected = store.model.clone();
                    assert_content(&seen, &expected);
                    drop(seen);
                    // The power may fail before the retry, or during it.
                    let crashed = disk.crashed(&mut rng);
                    check_either(&crashed, page_bytes, &before, &store.model);
                    store.commit();
                }
                Err(_) => {
                    check_either(&disk.crashed(&mut rng), page_bytes, &before, &store.model);
                    break;
                }
            }
            let crashed = disk.crashed(&mut rng);
            let again = Store::open(&crashed, page_bytes, Model::new()).unwrap();
            assert_content(&again.backend.view(), &store.model);
            before = store.model.clone();
        }
        drop(view);
    }
}

fn check_either(disk: &MemDisk, page_bytes: usize, before: &Model, after: &Model) {
    let store = Store::open(disk, page_bytes, Model::new()).unwrap();
    let view = store.backend.view();
    assert!(
        has_content(&view, before) || has_content(&view, after),
        "the database must be at the previous batch or at this one, but is at index {}",
        store.backend.committed_index()
    );
}

#[test]
fn a_retry_after_a_failed_sync_of_the_meta_page_survives_a_power_failure() {
    for seed in seeds(150) {
        let mut rng = SeededRng::new(seed);
        let disk = MemDisk::new();
        let mut store = Store::open(&disk, 4096, Model::new()).unwrap();
        store.random_entry(&mut rng, false);
        store.commit();
        // A reader keeps pages in use until after the first attempt, so that the retry finds other
        // free pages.
        let mut views = Vec::new();
        for _ in 0..4 {
            store.random_entry(&mut rng, false);
            views.push(store.backend.view());
            store.commit();
        }
        let before = store.model.clone();
        store.random_entry(&mut rng, false);
        // The sync of the meta page fails: it may be on the disk or not.
        disk.inject(Fault {
            operation: FaultOperation::Sync,
            after: 1,
            forever: false,
            os_error: 5,
        });
        assert!(store.committer.commit().is_err());
        disk.clear_faults();
        if rng.one_in(2) {
            views.clear();
        }
        let operation = [FaultOperation::Write, FaultOperation::Sync][rng.below(2) as usize];
        disk.inject(Fault { operation, after: rng.below(4), forever: true, os_error: 5 });
        let _ = store.committer.commit();
        disk.clear_faults();
        check_either(&disk.crashed(&mut rng), 4096, &before, &store.model);
        if rng.one_in(2) {
            store.random_entry(&mut rng, false);
            let _ = store.committer.commit();
            store.commit();
            let again = Store::open(&disk.crashed(&mut rng), 4096, Model::new()).unwrap();
            assert_content(&again.backend.view(), &store.model);
        }
    }
}

#[test]
fn a_commit_that_was_never_synced_survives_a_restart_and_then_a_power_failure() {
    for seed in seeds(150) {
        let mut rng = SeededRng::new(seed);
        let disk = MemDisk::new();
        let mut store = Store::open(&disk, 4096, Model::new()).unwrap();
        for _ in 0..4 {
            store.random_entry(&mut rng, false);
            store.commit();
        }
        store.random_entry(&mut rng, false);
        disk.inject(Fault {
            operation: FaultOperation::Sync,
            after: 1,
            forever: false,
            os_error: 5,
        });
        assert!(store.committer.commit().is_err());
        disk.clear_faults();
        disk.kill();
        // The next process sees the commit, although a power failure could still undo it.
        let mut next = Store::open(&disk, 4096, store.model.clone()).unwrap();
        assert_content(&next.backend.view(), &next.model);
        let before = next.model.clone();
        for _ in 0..2 {
            next.random_entry(&mut rng, false);
            let operation = [FaultOperation::Write, FaultOperation::Sync][rng.below(2) as usize];
            disk.inject(Fault { operation, after: 1 + rng.below(3), forever: true, os_error: 5 });
            let _ = next.committer.commit();
            disk.clear_faults();
        }
        let again = Store::open(&disk.crashed(&mut rng), 4096, Model::new()).unwrap();
        assert!(again.backend.committed_index() + 2 >= next.index);
        if again.backend.committed_index() + 2 == next.index {
            assert_content(&again.backend.view(), &before);
        }
    }
}

#[test]
fn a_file_whose_creation_was_interrupted_by_a_power_failure_can_be_opened() {
    for seed in seeds(60) {
        let mut rng = SeededRng::new(seed);
        let disk = MemDisk::new();
        let operation = [FaultOperation::Write, FaultOperation::Sync, FaultOperation::SyncDir]
            [rng.below(3) as usize];
        disk.inject(Fault { operation, after: rng.below(3), forever: true, os_error: 5 });
        let _ = Store::open(&disk, 4096, Model::new());
        disk.clear_faults();
        disk.crash(&mut rng);
        let mut store = Store::open(&disk, 4096, Model::new()).unwrap();
        store.random_entry(&mut rng, false);
        store.commit();
        assert_content(&store.backend.view(), &store.model);
    }
}

#[test]
fn a_commit_that_failed_on_a_full_disk_can_be_retried() {
    let mut rng = SeededRng::new(3);
    let disk = MemDisk::new();
    let mut store = Store::open(&disk, 4096, Model::new()).unwrap();
    store.random_entry(&mut rng, false);
    store.commit();
    let before = store.model.clone();
    disk.set_capacity(Some(disk.used_bytes() + 20_000));
    store.put(Bucket::Key, b"large", vec![7; 300_000].into());
    store.end_entry();
    for _ in 0..3 {
        let error = store.committer.commit().unwrap_err();
        assert!(matches!(error, Error::Full { .. }) && error.can_be_retried(), "{error}");
        assert_content(&store.backend.view(), &store.model);
        let crashed = Store::open(&disk.crashed(&mut rng), 4096, Model::new()).unwrap();
        assert_content(&crashed.backend.view(), &before);
    }
    // Meanwhile the next batch is filled.
    store.put(Bucket::Lease, b"12345678", Bytes::from_static(b"later"));
    store.end_entry();
    disk.set_capacity(None);
    assert_eq!(store.committer.commit().unwrap(), store.index - 1);
    store.commit();
    assert_content(&store.backend.view(), &store.model);
    let in_use = store.backend.size_in_use_bytes();
    let model = store.model.clone();
    drop(store);
    let store = Store::open(&disk, 4096, model).unwrap();
    assert_content(&store.backend.view(), &store.model);
    // The check at open finds the same free pages.
    assert_eq!(store.backend.size_in_use_bytes(), in_use);
}

#[test]
fn a_file_can_grow_by_less_than_a_whole_step() {
    let disk = MemDisk::new();
    let mut store = Store::open(&disk, 4096, Model::new()).unwrap();
    disk.set_capacity(Some(disk.used_bytes() + 30_000));
    store.put(Bucket::Key, b"small", vec![7; 5000].into());
    store.end_entry();
    store.commit();
}

#[test]
fn behind_a_slow_commit_the_spare_room_ends_long_before_the_room() {
    let disk = Arc::new(MemDisk::new());
    let (backend, mut writer, mut committer) =
        Backend::open(disk, Path::new(PATH), Options::default()).unwrap();
    let mut deleted = 0_u64;
    while backend.has_spare_room() {
        writer.delete(Bucket::Key, &deleted.to_be_bytes());
        writer.end_local();
        deleted += 1;
    }
    assert_eq!(deleted, 20_000, "one batch is handed over, and one waits");
    assert!(backend.has_room());
    committer.commit_all(Duration::from_secs(10)).unwrap();
    assert!(backend.has_spare_room());
}

/// The writer must not block: a thread that waits for the disk without a time limit could not be
/// stopped.
#[test]
fn with_a_full_disk_has_room_becomes_false_but_the_writer_does_not_block() {
    let disk = MemDisk::new();
    let options = Options { batch_bytes: 1000, pending_bytes_max: 5000, ..options(4096) };
    let (backend, mut writer, mut committer) =
        Backend::open(Arc::new(disk.clone()), Path::new(PATH), options).unwrap();
    disk.set_capacity(Some(disk.used_bytes()));
    let mut put = |index: u64, bytes: usize| {
        writer.put(Bucket::Key, &index.to_be_bytes(), vec![1; bytes].into());
        writer.end_entry(index, 1);
    };
    put(1, 300_000); // handed over
    assert!(committer.commit().unwrap_err().can_be_retried());
    put(2, 2000);
    put(3, 2000);
    assert!(backend.has_room());
    put(4, 2000);
    assert!(!backend.wait_for_room(Duration::from_millis(1)));
    disk.set_capacity(None);
    assert_eq!(committer.commit().unwrap(), 1);
    assert!(backend.wait_for_room(Duration::from_millis(1)));
}
