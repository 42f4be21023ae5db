//! A file whose leaves were read at their arrival gives the results of one that is read afterwards.

use std::sync::atomic::AtomicU64;

use backend::{Arrival, Leaves};

use super::*;

fn first_bytes(key: &[u8], value: &[u8], short: &mut Vec<u8>) -> Option<()> {
    short.extend(value.iter().take(3));
    (key != backend::CONSISTENT_INDEX_KEY).then_some(())
}

/// The bytes in use and all keys with the first bytes of their values; `None` for a damaged file.
/// Also the number of bytes in the values that the scans have seen.
fn read(file: &[u8], arrived: &Arc<Leaves>) -> Option<((u64, Vec<u8>), usize)> {
    let options = Options {
        defer_check_bytes: 0,
        ..options(4096)
    };
    let opened = Backend::open(Arc::new(disk_with(file)), Path::new(PATH), options);
    let (backend, _, mut committer) = opened.ok()?;
    let check = committer.page_check().unwrap();
    committer.add_free(check.run_after(arrived, &AtomicU64::new(0)).ok()?);
    let view = backend.view().shortened(arrived).ok()?;
    let (mut content, mut seen) = (Vec::new(), 0);
    for bucket in Bucket::ALL {
        let scanned = view.scan(bucket, &[], None, &mut |key, value| {
            content.extend(key.iter().chain(value.iter().take(3)));
            seen += value.len();
            ControlFlow::Continue(())
        });
        scanned.ok()?;
    }
    Some(((backend.size_in_use_bytes(), content), seen))
}

#[test]
fn files_with_free_and_damaged_pages_read_the_same_after_their_arrival() {
    let (mut shorter, mut damaged) = (0, 0);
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
            let (mut arrival, mut rest) = (Arrival::new(first_bytes), &file[..]);
            while !rest.is_empty() {
                let len = rest.len().min(1 << rng.below(17));
                arrival.push(rest.split_off(..len).unwrap());
            }
            let (early, late) = (read(&file, &arrival.finish()), read(&file, &Arc::default()));
            let [early, late] = [early, late].map(Option::unzip);
            assert!(early.0 == late.0, "seed {seed}, round {round}");
            assert!(round > 0 || late.0.is_some(), "seed {seed}");
            shorter += usize::from(early.1 < late.1);
            damaged += usize::from(late.0.is_none());
            let page = rng.below((file.len() / page_bytes) as u64) as usize;
            file[page * page_bytes + rng.below(48) as usize] ^= 1 << rng.below(8);
        }
    }
    assert!(shorter > 50 && damaged > 20, "{shorter} {damaged}");
}
