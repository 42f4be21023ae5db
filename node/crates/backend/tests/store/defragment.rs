//! Tests of the defragmentation.

use super::*;

#[test]
fn a_defragmentation_keeps_views_snapshots_and_pending_changes_valid() {
    let mut rng = SeededRng::new(8);
    let disk = MemDisk::new();
    let mut store = Store::open(&disk, 4096, Model::new()).unwrap();
    for index in 0..20_000u32 {
        store.put(Bucket::Key, &index.to_be_bytes(), vec![index as u8; 200].into());
    }
    store.random_entry(&mut rng, true);
    store.commit();
    for index in 0..20_000u32 {
        if index % 10 != 0 {
            store.delete(Bucket::Key, &index.to_be_bytes());
        }
    }
    store.end_entry();
    store.commit();
    store.random_entry(&mut rng, true);
    let before = store.backend.view();
    store.commit();
    let model = store.model.clone();
    let snapshot = store.backend.snapshot();
    store.random_entry(&mut rng, true);
    let Defragmented { size_bytes_before, size_bytes_after, .. } =
        store.committer.defragment().unwrap();
    assert!(
        size_bytes_after * 4 < size_bytes_before,
        "{size_bytes_before} to {size_bytes_after} bytes"
    );
    assert_eq!(store.backend.size_bytes(), size_bytes_after);
    assert_content(&before, &model);
    assert_content(&store.backend.view(), &without_applied(&store.model, &store.backend.view()));
    store.commit();
    let crashed = Store::open(&disk.crashed(&mut rng), 4096, Model::new()).unwrap();
    assert_content(&crashed.backend.view(), &store.model);
    assert_eq!(disk.read_dir(Path::new(".")).unwrap(), ["db"]);
    drop(snapshot);
}

#[test]
fn a_failed_defragmentation_keeps_the_old_file_in_use() {
    for seed in seeds(60) {
        let mut rng = SeededRng::new(seed);
        let disk = MemDisk::new();
        let mut store = Store::open(&disk, 4096, Model::new()).unwrap();
        for _ in 0..20 {
            store.random_entry(&mut rng, true);
        }
        store.commit();
        let operation = [
            FaultOperation::Write,
            FaultOperation::Sync,
            FaultOperation::SyncDir,
            FaultOperation::Name,
        ][rng.below(4) as usize];
        disk.inject(Fault { operation, after: rng.below(12), forever: rng.one_in(2), os_error: 5 });
        let result = store.committer.defragment();
        let crashed = disk.crashed(&mut rng);
        // After the power failure, the disk works again.
        crashed.clear_faults();
        disk.clear_faults();
        assert_content(
            &Store::open(&crashed, 4096, Model::new()).unwrap().backend.view(),
            &store.model,
        );
        assert_content(&store.backend.view(), &store.model);
        store.random_entry(&mut rng, true);
        store.commit();
        let crashed = Store::open(&disk.crashed(&mut rng), 4096, Model::new()).unwrap();
        assert_content(&crashed.backend.view(), &store.model);
        if result.is_err() {
            store.committer.defragment().unwrap();
            assert_content(&store.backend.view(), &store.model);
        }
    }
}

#[test]
fn batches_committed_during_a_defragmentation_are_in_the_copy() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("db");
    let options = Options { batch_changes: 20, pending_bytes_max: 4 << 20, ..options(4096) };
    let (backend, writer, mut committer) = open_real(&path, options.clone());
    let mut store = SharedStore { writer, model: Model::new(), index: 0 };
    let mut rng = SeededRng::new(4);
    for _ in 0..5 {
        store.random_entry(&mut rng, 200);
        committer.commit().unwrap();
    }
    // A copy takes a few steps, and batches change keys before, at and after its current position.
    // If the other thread rarely runs on a busy machine, more copies are made until there are
    // enough such batches.
    let mut during = 0;
    let mut copies = 0;
    while copies < 12 || during <= 12 {
        assert!(copies < 120, "only {during} commits during {copies} defragmentations");
        copies += 1;
        let stop = Arc::new(AtomicBool::new(false));
        let thread = std::thread::spawn({
            let stop = Arc::clone(&stop);
            move || {
                while !stop.load(Ordering::Relaxed) {
                    store.random_entry(&mut rng, 10);
                    let backend = store.writer.backend();
                    while !backend.wait_for_room(Duration::from_secs(10)) {}
                    std::thread::yield_now();
                }
                (store, rng)
            }
        });
        let commits = backend.commits();
        committer.defragment().unwrap();
        during += backend.commits() - commits;
        stop.store(true, Ordering::Relaxed);
        // The other thread may be waiting for the committer.
        while !thread.is_finished() {
            committer.commit().unwrap();
        }
        (store, rng) = thread.join().unwrap();
        while committer.commit().unwrap() < store.index {}
        assert_content(&backend.view(), &without_applied(&store.model, &backend.view()));
    }
    let model = store.model.clone();
    drop((store, backend, committer));
    let (backend, writer, committer) = open_real(&path, options);
    assert_content(&backend.view(), &without_applied(&model, &backend.view()));
    drop((writer, committer));
}

struct SharedStore {
    writer: Writer,
    model: Model,
    index: u64,
}

impl SharedStore {
    /// Changes keys at random, out of a hundred in each of three buckets.
    fn random_entry(&mut self, rng: &mut SeededRng, changes: u64) {
        for _ in 0..changes {
            let bucket = [Bucket::Alarm, Bucket::Key, Bucket::Lease][rng.below(3) as usize];
            let key = rng.below(100).to_be_bytes();
            if rng.one_in(3) {
                self.writer.delete(bucket, &key);
                self.model.entry(bucket).or_default().remove(&key[..]);
            } else {
                let value = Bytes::from(vec![rng.next_u64() as u8; rng.below(60_000) as usize]);
                self.writer.put(bucket, &key, value.clone());
                self.model.entry(bucket).or_default().insert(key.to_vec(), value);
            }
        }
        self.index += 1;
        self.writer.end_entry(self.index, 1);
    }
}

#[test]
fn steps_are_short_unless_large_batches_are_committed_between_them() {
    let steps = |changes: u32| {
        let mut store = Store::open(&MemDisk::new(), 4096, Model::new()).unwrap();
        for index in 0..8000u32 {
            store.put(Bucket::Key, &index.to_be_bytes(), vec![0; 1000].into());
        }
        store.end_entry();
        store.commit();
        let mut steps = 0;
        while store.committer.defragment_step().unwrap().is_none() {
            for _ in 0..changes {
                store.put(Bucket::Key, &[0; 4], vec![1; 1000].into());
            }
            store.end_entry();
            store.commit();
            steps += 1;
        }
        steps
    };
    let light = steps(1);
    let full = steps(1000);
    assert!(light > 60 && full < 25, "{light} and {full} steps");
}

/// A database in which three values fill a page, with one free page for every `free_one_in`.
fn densely_filled(disk: &MemDisk, bucket: Bucket, free_one_in: u32) -> Store {
    let mut store = Store::open(disk, 4096, Model::new()).unwrap();
    // A node that fits into one page is not split, so each page gets its third value afterwards.
    for remainders in [0..2, 2..3] {
        for index in (0..900u32).filter(|index| remainders.contains(&(index % 3))) {
            store.put(bucket, &index.to_be_bytes(), vec![1; 1230].into());
        }
        store.end_entry();
        store.commit();
    }
    store.put(Bucket::Lease, b"large", vec![1; 4096 * 300 / free_one_in as usize].into());
    store.end_entry();
    store.commit();
    store.delete(Bucket::Lease, b"large");
    store.end_entry();
    store.commit();
    store
}

fn reclaim(store: &mut Store, in_use_bytes_max: u64) -> Result<(), Error> {
    while store.committer.reclaim_step(in_use_bytes_max)?.is_none() {}
    Ok(())
}

#[test]
fn an_automatic_defragmentation_does_not_spread_revisions_over_more_pages() {
    let disk = MemDisk::new();
    let mut store = densely_filled(&disk, Bucket::Key, 5);
    let in_use_bytes = store.backend.size_in_use_bytes();
    reclaim(&mut store, u64::MAX).unwrap();
    // With etcd's fill it would be half as much again.
    assert!(store.backend.size_bytes() <= in_use_bytes + in_use_bytes / 50);
}

#[test]
fn an_automatic_defragmentation_is_given_up_if_it_would_take_the_room_for_writes() {
    let disk = MemDisk::new();
    let mut store = densely_filled(&disk, Bucket::AuthRoles, 1);
    let sizes = |store: &Store| (store.backend.size_bytes(), store.backend.size_in_use_bytes());
    let before = sizes(&store);
    let reclaimed = reclaim(&mut store, before.1 + 10 * 4096);
    assert!(matches!(reclaimed, Err(Error::CopyTooLarge { .. })), "{reclaimed:?}");
    assert_eq!(sizes(&store), before);
    assert_eq!(disk.read_dir(Path::new(".")).unwrap(), ["db"]);

    reclaim(&mut store, u64::MAX).unwrap();
    assert!(store.backend.size_bytes() < before.0);
    let again = reclaim(&mut store, u64::MAX);
    assert!(matches!(again, Err(Error::CopyTooLarge { .. })), "{again:?}");
}

#[test]
fn a_replaced_file_is_not_shortened_while_another_program_has_it_open() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("db");
    let (_backend, mut writer, mut committer) = open_real(&path, options(4096));
    writer.put(Bucket::Key, b"large", vec![1; 20 << 20].into());
    writer.end_local();
    committer.commit().unwrap();
    let reader = std::fs::File::open(&path).unwrap();
    let replaced = loop {
        if let Some((_, file)) = committer.defragment_step().unwrap() {
            break file;
        }
    };
    assert!(!replaced.is_in_use());
    assert!(replaced.may_have_other_readers() && !replaced.shrink());
    drop(reader);
    // A file system without leases, such as NFS, cannot show that the reader is gone.
    assert_eq!(replaced.shrink(), !replaced.may_have_other_readers());
}
