//! Whatever happens to the bytes of a file, every way to read it returns what was written, or fails.

use backend::{CoverStep, Report, check_file};

use super::*;

const PAGE: usize = 4096;

/// A file of etcd 3.7.3, which has no checksums.
const OF_ETCD: &[u8] = include_bytes!("../../testdata/etcd-3.7.3.db");

/// A file with all kinds of pages, its content, and its bytes after each commit.
fn history(seed: u64) -> (Model, Vec<Vec<u8>>) {
    let mut rng = SeededRng::new(seed);
    let disk = MemDisk::new();
    let mut store = Store::open(&disk, PAGE, Model::new()).unwrap();
    let mut files = Vec::new();
    for round in 0..8 {
        // Like revisions, these keys are written once.
        for number in 0..20u64 {
            let key = (round * 20 + number).to_be_bytes();
            store.put(Bucket::Key, &key, random_value(&mut rng, false));
            let bucket = [Bucket::Lease, Bucket::AuthUsers][rng.below(2) as usize];
            store.put(bucket, &[rng.below(30) as u8], random_value(&mut rng, false));
        }
        store.put(Bucket::Members, b"inline", Bytes::from(vec![round as u8; 10]));
        store.end_entry();
        store.commit();
        files.push(file_bytes(&disk)[..store.backend.size_bytes() as usize].to_vec());
    }
    (store.model, files)
}

/// Changes a file behind its meta pages, as a disk can.
fn damage(file: &mut [u8], earlier: &[Vec<u8>], rng: &mut SeededRng) {
    let len = file.len();
    let mut offset = |unit: usize, len: usize| {
        2 * PAGE + rng.below(((len - 2 * PAGE) / unit) as u64) as usize * unit
    };
    let old = &earlier[offset(1, len) % earlier.len()];
    match offset(1, len) % 6 {
        0 => file[offset(512, len)..][..512].fill(0),
        // A write that has gone to another page, or to another sector.
        kind @ (1 | 2) => {
            let unit = [PAGE, 512][kind - 1];
            let from = offset(unit, len);
            file.copy_within(from..from + unit, offset(unit, len));
        }
        // A lost write leaves an intact page with the right number.
        3 => {
            let at = offset(PAGE, old.len());
            file[at..at + PAGE].copy_from_slice(&old[at..at + PAGE]);
        }
        _ => file[offset(1, len)] ^= 1 << (offset(1, len) % 8),
    }
}

/// Reads everything in each way. Returns whether all reads have succeeded.
fn is_right_or_fails(view: &View, model: &Model) -> bool {
    let mut has_succeeded = true;
    for (bucket, records) in model {
        for (key, value) in records {
            match view.get(*bucket, key) {
                Ok(found) => assert!(found.as_ref() == Some(value), "{key:?} in {bucket:?}"),
                Err(_) => has_succeeded = false,
            }
        }
        let mut expected = records.iter();
        let scanned = view.scan(*bucket, &[], None, &mut |key, value| {
            let next = expected.next().map(|(key, value)| (&key[..], &value[..]));
            assert!(next == Some((key, value)), "{key:?} in {bucket:?}");
            ControlFlow::Continue(())
        });
        assert!(scanned.is_err() || expected.next().is_none(), "{bucket:?} ends early");
        has_succeeded &= scanned.is_ok();
    }
    has_succeeded
}

fn check(bytes: &[u8]) -> Report {
    check_file(&disk_with(bytes), Path::new(PATH)).unwrap()
}

fn send(snapshot: &Snapshot, piece_bytes: usize) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    let mut piece = vec![0; piece_bytes];
    while (bytes.len() as u64) < snapshot.len() {
        let count = snapshot.read_at(bytes.len() as u64, &mut piece)?;
        bytes.extend_from_slice(&piece[..count]);
    }
    Ok(bytes)
}

#[test]
fn no_damaged_byte_is_read_sent_or_copied_into_a_new_page() {
    let histories = [1, 2, 3].map(history);
    let seeds = seeds(600);
    let files = seeds.left();
    let mut found = 0;
    for seed in seeds {
        let mut rng = SeededRng::new(seed);
        let (model, earlier) = &histories[seed as usize % histories.len()];
        let good = earlier.last().unwrap();
        let mut bytes = good.clone();
        damage(&mut bytes, earlier, &mut rng);
        let is_intact = check(&bytes).damaged_count == 0;
        found += u64::from(!is_intact);
        match Store::open(&disk_with(&bytes), PAGE, Model::new()) {
            Ok(store) => assert_eq!(is_right_or_fails(&store.backend.view(), model), is_intact),
            Err(error) => assert!(error.is_damage() && !is_intact, "{error}"),
        }

        // The same while the file is open.
        let disk = disk_with(good);
        let mut store = Store::open(&disk, PAGE, model.clone()).unwrap();
        disk.open(Path::new(PATH), OpenMode::ReadWrite).unwrap().write_all_at(&bytes, 0).unwrap();
        is_right_or_fails(&store.backend.view(), model);
        let sent = send(&store.backend.snapshot(), 1000 << rng.below(7));
        assert_eq!(sent.is_ok(), is_intact, "{:?}", sent.err());
        assert_eq!(store.backend.damage().is_none(), is_intact);

        for bucket in [Bucket::Key, Bucket::Lease, Bucket::AuthUsers] {
            let keys: Vec<Vec<u8>> = model[&bucket].keys().step_by(3).cloned().collect();
            keys.iter().for_each(|key| store.delete(bucket, key));
        }
        store.end_entry();
        let is_committed = store.committer.commit().is_ok();
        is_right_or_fails(&store.backend.view(), &store.model);
        if is_committed && store.committer.defragment().is_ok() {
            assert!(is_right_or_fails(&store.backend.view(), &store.model));
        }
    }
    assert!(found > files / 4 || files < 600, "only {found} of {files} files were damaged");
}

#[test]
fn the_check_lists_only_the_damaged_records_and_continues_after_them() {
    let disk = MemDisk::new();
    let mut store = Store::open(&disk, PAGE, Model::new()).unwrap();
    for number in 0..200u8 {
        store.put(Bucket::Key, &[number], format!("value {number:0100}").into());
    }
    store.end_entry();
    store.commit();
    let mut bytes = copy_out(&store.backend.snapshot());
    for number in [7, 150] {
        let value = format!("value {number:0100}");
        let at = bytes.windows(value.len()).position(|seen| seen == value.as_bytes()).unwrap();
        bytes[at] ^= 1;
    }
    let report = check(&bytes);
    let records = report.damaged.iter().flat_map(|page| &page.records);
    assert_eq!(records.map(|(key, _)| key[0]).collect::<Vec<_>>(), [7, 150]);
    assert!(report.damaged.iter().all(|page| page.place.bucket == b"key"));
}

/// bbolt fills a page to its end, so a client could choose the last bytes of one.
#[test]
fn a_value_in_a_page_of_bbolt_cannot_imitate_a_trailer() {
    let mut bytes = OF_ETCD.to_vec();
    let mut changed = 0;
    for page in
        bytes.as_chunks_mut::<PAGE>().0.iter_mut().filter(|page| page[8] == 2 && page[12] == 0)
    {
        let word = |page: &[u8], at: usize| u32::from_le_bytes(*page[at..].first_chunk().unwrap());
        let last = 16 * usize::from(page[10]);
        if last == 0 || word(page, last) != 0 {
            continue;
        }
        let value_start = last as u32 + word(page, last + 4) + word(page, last + 8);
        page[last + 12..last + 16].copy_from_slice(&(PAGE as u32 - value_start).to_le_bytes());
        page[PAGE - 4..].copy_from_slice(b"qck1");
        changed += 1;
    }
    assert!(changed > 0);
    assert_eq!(check(&bytes).damaged_count, 0);
}

#[test]
fn a_file_of_etcd_gets_its_checksums_unless_it_could_outgrow_its_limit() {
    let disk = disk_with(OF_ETCD);
    let mut store = Store::open(&disk, PAGE, Model::new()).unwrap();
    let content = |view: &View| Bucket::ALL.map(|bucket| scan_all(view, bucket, &[], None));
    let before = content(&store.backend.view());
    let report = check(OF_ETCD);
    assert_eq!(report.uncovered_bytes, report.checked_bytes);
    assert_eq!(store.backend.uncovered_bytes(), Some(report.checked_bytes));

    assert_eq!(store.committer.cover_step(store.backend.size_bytes()).unwrap(), CoverStep::Waits);
    while store.committer.cover_step(u64::MAX).unwrap() != CoverStep::Finished {}
    assert_eq!(store.backend.uncovered_bytes(), Some(0));
    assert_eq!(check(&file_bytes(&disk)).uncovered_bytes, 0);
    assert!(content(&store.backend.view()) == before);
}

/// The new pages have the damage that the old ones may have had.
#[test]
fn no_commit_or_defragmentation_makes_a_file_of_etcd_look_verified() {
    let disk = disk_with(OF_ETCD);
    let mut store = Store::open(&disk, PAGE, Model::new()).unwrap();
    for _ in 0..2 {
        store.committer.defragment().unwrap();
        store.put(Bucket::Lease, b"key", "value".into());
        store.end_entry();
        store.commit();
        assert_eq!(store.backend.uncovered_bytes(), Some(PAGE as u64));
        assert_eq!(check(&file_bytes(&disk)).uncovered_bytes, PAGE as u64);
    }
    while store.committer.cover_step(u64::MAX).unwrap() != CoverStep::Finished {}
    assert_eq!(store.backend.uncovered_bytes(), Some(0));
}

#[test]
fn a_damaged_sum_in_the_meta_page_does_not_condemn_an_intact_file() {
    let (model, files) = history(1);
    for at in 80..92 {
        let mut bytes = files.last().unwrap().clone();
        bytes[at] ^= 1;
        bytes[PAGE + at] ^= 1;
        let store = Store::open(&disk_with(&bytes), PAGE, Model::new()).unwrap();
        assert!(is_right_or_fails(&store.backend.view(), &model));
    }
}

/// The fixture is `etcd-3.7.3.db` after [`Committer::cover_step`] of 0.3.0.
#[test]
fn the_checksums_of_the_first_format_are_verified() {
    let mut bytes = include_bytes!("../../testdata/qck1.db").to_vec();
    let report = check(&bytes);
    assert_eq!((report.damaged_count, report.uncovered_bytes), (0, 0));
    let [covered, plain] = [&bytes[..], OF_ETCD].map(|bytes| {
        let store = Store::open(&disk_with(bytes), PAGE, Model::new()).unwrap();
        Bucket::ALL.map(|bucket| scan_all(&store.backend.view(), bucket, &[], None))
    });
    assert!(covered == plain);

    let (_, value) = &plain[0][0];
    let places: Vec<usize> =
        (0..bytes.len()).filter(|at| bytes[*at..].starts_with(value)).collect();
    places.iter().for_each(|at| bytes[at + value.len() - 1] ^= 1);
    assert_eq!(check(&bytes).damaged_count, 1);
}
