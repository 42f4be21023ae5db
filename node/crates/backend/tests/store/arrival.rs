//! A file whose leaves were read at their arrival gives the results of one that is read afterwards.

use std::sync::atomic::AtomicU64;

use backend::{Arrival, Leaves};

use super::*;

/// The elements that have arrived, with the numbers of their leaves.
type Taken = Vec<(usize, Vec<u8>, Vec<u8>)>;

/// The bytes in use and the elements of all buckets; `None` for a damaged file. Also the number of
/// elements that were not read again.
fn read(file: &[u8], arrived: &Arc<Leaves>, taken: &Taken) -> Option<((u64, Vec<Taken>), usize)> {
    let options = Options { defer_check_bytes: 0, ..options(4096) };
    let opened = Backend::open(Arc::new(disk_with(file)), Path::new(PATH), options);
    let (backend, _, mut committer) = opened.ok()?;
    let check = committer.page_check().unwrap();
    committer.add_free(check.run_after(arrived, &AtomicU64::new(0)).ok()?);
    let mut content = Vec::new();
    let mut saved = 0;
    for bucket in Bucket::ALL {
        let mut all = Vec::new();
        let scanned = arrived.scan(&backend.view(), bucket, &mut |key, value| {
            all.push((0, key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        });
        let is_used = scanned.ok()?;
        for (_, key, value) in taken.iter().filter(|record| is_used.get(record.0) == Some(&true)) {
            all.push((0, key.clone(), value.clone()));
            saved += 1;
        }
        all.sort();
        content.push(all);
    }
    Some(((backend.size_in_use_bytes(), content), saved))
}

#[test]
fn files_with_free_and_damaged_pages_read_the_same_after_their_arrival() {
    let mut saved = 0;
    let mut damaged = 0;
    for seed in 1..=20 {
        let mut rng = SeededRng::new(seed);
        let page_bytes = 4096 << rng.below(2);
        let mut store = Store::open(&MemDisk::new(), page_bytes, Model::new()).unwrap();
        for _ in 0..15 {
            store.random_entry(&mut rng, true);
            store.commit();
        }
        let mut file = copy_out(&store.backend.snapshot());
        for round in 0..10 {
            let mut arrival = Arrival::default();
            let mut rest = &file[..];
            let mut taken = Taken::new();
            while !rest.is_empty() {
                let len = rest.len().min(1 << rng.below(17));
                arrival.push(rest.split_off(..len).unwrap(), &mut |leaf, key, value| {
                    taken.push((leaf, key.to_vec(), value.to_vec()));
                    key != backend::CONSISTENT_INDEX_KEY && rng.below(200) > 0
                });
            }
            let early = read(&file, &arrival.finish(), &taken);
            let late = read(&file, &Arc::default(), &Taken::new());
            let [early, late] = [early, late].map(Option::unzip);
            assert!(early.0 == late.0, "seed {seed}, round {round}");
            assert!(round > 0 || late.0.is_some(), "seed {seed}");
            saved += usize::from(early.1 > late.1);
            damaged += usize::from(late.0.is_none());
            let page = rng.below((file.len() / page_bytes) as u64) as usize;
            file[page * page_bytes + rng.below(48) as usize] ^= 1 << rng.below(8);
        }
    }
    assert!(saved > 50 && damaged > 20, "{saved} {damaged}");
}
