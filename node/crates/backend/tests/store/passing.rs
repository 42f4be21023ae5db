//! What a pass over a file leaves in the page cache.

use std::ops::Range;

use super::*;

const MIB: u64 = 1 << 20;
const DATA_BYTES: u64 = 48 * MIB;
const SMALL_MEMORY: u64 = 32 * MIB;
/// The pages that requests use.
const HOT: Range<u64> = 10 * MIB..12 * MIB;

struct Cold {
    backend: Backend,
    writer: Writer,
    committer: Committer,
    path: PathBuf,
    keys: u64,
    _directory: tempfile::TempDir,
}

impl Cold {
    /// A file of which only [`HOT`] is in memory. `None`: the file system keeps all files in memory.
    fn new(memory_bytes: u64, value_bytes: u64) -> Option<Cold> {
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let path = directory.path().join("db");
        let options = Options {
            memory_bytes,
            batch_changes: usize::MAX,
            batch_bytes: usize::MAX,
            ..options(4096)
        };
        let (_, mut writer, mut committer) = open_real(&path, options.clone());
        let keys = DATA_BYTES / value_bytes;
        let value = vec![7; value_bytes as usize];
        let value = Bytes::from(value);
        (0..keys).for_each(|key| writer.put(Bucket::Key, &key.to_be_bytes(), value.clone()));
        writer.end_entry(1, 1);
        committer.commit().unwrap();
        drop((writer, committer));
        // The check at open would map pages, which could then not be evicted from here.
        let options = Options { defer_check_bytes: 0, ..options };
        let (backend, writer, committer) = open_real(&path, options);
        let cold = Cold { backend, writer, committer, path, keys, _directory: directory };
        cold.mapping().evict(0..u64::MAX);
        if cold.cached(HOT) == HOT.end - HOT.start {
            eprintln!("left out: {:?} is not on a disk", cold.path);
            return None;
        }
        // Through a mapping that ends, so that being mapped does not protect the pages.
        let mapping = cold.mapping();
        let hot = mapping.peek(HOT.start, (HOT.end - HOT.start) as usize);
        std::hint::black_box(hot.unwrap().to_vec());
        Some(cold)
    }

    fn mapping(&self) -> Arc<dyn platform::Mapping> {
        let file = RealDisk.open(&self.path, OpenMode::ReadWrite).unwrap();
        file.map(file.len().unwrap()).unwrap()
    }

    fn cached(&self, bytes: Range<u64>) -> u64 {
        let missing = self.mapping().missing(bytes.clone());
        bytes.end - bytes.start - missing.iter().map(|range| range.end - range.start).sum::<u64>()
    }

    fn cached_percent(&self) -> u64 {
        let size = self.backend.size_bytes();
        self.cached(0..size) * 100 / size
    }

    /// In parts, as a hash does.
    fn scan(&mut self) {
        let mut next = 0_u64;
        let part = self.keys / 48;
        while next < self.keys {
            let from = next.to_be_bytes();
            let end = (next + part).to_be_bytes();
            let mut visit = |key: &[u8], value: &[u8]| {
                assert_eq!(key, next.to_be_bytes());
                assert!(value.iter().all(|byte| *byte == 7));
                next += 1;
                ControlFlow::Continue(())
            };
            self.backend.view().scan(Bucket::Key, &from, Some(&end), &mut visit).unwrap();
        }
    }

    fn snapshot(&mut self) {
        let snapshot = self.backend.snapshot();
        let mut buffer = vec![0; 1 << 20];
        let mut offset = 0;
        while offset < snapshot.len() {
            offset += snapshot.read_at(offset, &mut buffer).unwrap() as u64;
        }
    }

    /// In several commits, as a compaction does.
    fn delete(&mut self) {
        for key in 0..self.keys {
            self.writer.delete(Bucket::Key, &key.to_be_bytes());
            if key % 1000 == 999 {
                self.writer.end_local();
                self.committer.commit().unwrap();
            }
        }
    }
}

/// The kernel may evict pages at any time, for other programs.
fn in_one_of_three(attempt: fn()) {
    if (0..2).all(|_| std::panic::catch_unwind(attempt).is_err()) {
        attempt();
    }
}

type Pass = fn(&mut Cold);

const PASSES: [(&str, Pass, u64); 4] = [
    ("scan", Cold::scan, 1000),
    ("scan of large values", Cold::scan, 200_000),
    ("snapshot", Cold::snapshot, 1000),
    ("deletion", Cold::delete, 1000),
];

#[test]
fn a_pass_over_a_file_that_does_not_fit_leaves_the_cache_as_it_was() {
    in_one_of_three(|| {
        for (name, pass, value_bytes) in PASSES {
            let Some(mut cold) = Cold::new(SMALL_MEMORY, value_bytes) else {
                return;
            };
            pass(&mut cold);
            let percent = cold.cached_percent();
            assert!(percent < 25, "{name}: {percent} % are in memory");
            assert_eq!(cold.cached(HOT), HOT.end - HOT.start, "{name}");
        }
    });
}

#[test]
fn a_file_that_fits_stays_in_memory() {
    in_one_of_three(|| {
        let defragment: Pass = |cold| _ = cold.committer.defragment().unwrap();
        for pass in [Cold::scan, Cold::snapshot, defragment] {
            let Some(mut cold) = Cold::new(4 * SMALL_MEMORY, 1000) else {
                return;
            };
            pass(&mut cold);
            assert!(cold.cached_percent() > 90, "{}", cold.cached_percent());
        }
    });
}

#[test]
fn of_a_copy_that_does_not_fit_the_newest_part_stays_in_memory() {
    in_one_of_three(|| {
        let Some(mut cold) = Cold::new(SMALL_MEMORY, 1000) else {
            return;
        };
        cold.committer.defragment().unwrap();
        let size = cold.backend.size_bytes();
        assert!(cold.cached_percent() < 25, "{}", cold.cached_percent());
        assert_eq!(cold.cached(size - 4 * MIB..size), 4 * MIB);
        cold.scan();
    });
}

#[test]
fn a_copy_that_fits_stays_in_memory_although_its_original_does_not() {
    in_one_of_three(|| {
        let Some(mut cold) = Cold::new(SMALL_MEMORY, 1000) else {
            return;
        };
        let check = cold.committer.page_check().unwrap();
        cold.committer.add_free(check.run(&Default::default()).unwrap());
        let deleted = 0..cold.keys / 4 * 3;
        deleted.for_each(|key| cold.writer.delete(Bucket::Key, &key.to_be_bytes()));
        cold.writer.end_local();
        cold.committer.commit().unwrap();
        cold.committer.defragment().unwrap();
        assert!(cold.cached_percent() > 90, "{}", cold.cached_percent());
    });
}

#[test]
fn a_copy_that_the_kernel_has_evicted_is_read_before_it_is_used() {
    in_one_of_three(|| {
        let Some(mut cold) = Cold::new(4 * SMALL_MEMORY, 1000) else {
            return;
        };
        for _ in 0..300 {
            assert!(cold.committer.defragment_step().unwrap().is_none());
        }
        let directory = cold.path.parent().unwrap();
        let names = RealDisk.read_dir(directory).unwrap();
        let name = names.iter().find(|name| name.starts_with("db.tmp."));
        let copy = RealDisk.open(&directory.join(name.unwrap()), OpenMode::ReadWrite);
        let copy = copy.unwrap();
        copy.sync_data().unwrap();
        let mapping = copy.map(32 * MIB).unwrap();
        mapping.evict(0..32 * MIB);
        let missing = mapping.missing(0..32 * MIB);
        assert!(missing.iter().map(|range| range.end - range.start).sum::<u64>() > 16 * MIB);

        cold.committer.defragment().unwrap();
        assert!(cold.cached_percent() > 90, "{}", cold.cached_percent());
        cold.scan();
    });
}
