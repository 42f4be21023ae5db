//! A store in memory for this crate's tests.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use api::mvccpb::KeyValue;
use backend::{Backend, Bucket, Committer, Options, Writer};
use platform::{Disk as _, OpenMode};
use testplatform::MemDisk;

use crate::{CompactStep, KeyValueHash, Mvcc, MvccWriter, RecordKey, Restored, Revision};

/// A store on a disk in memory. Tests commit it explicitly.
pub(crate) struct Fixture {
    pub(crate) disk: Arc<MemDisk>,
    pub(crate) writer: Writer,
    pub(crate) committer: Committer,
    pub(crate) mvcc: Arc<Mvcc>,
    pub(crate) mvcc_writer: MvccWriter,
    pub(crate) restored: Restored,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        Self::open(Arc::new(MemDisk::new()))
    }

    pub(crate) fn open(disk: Arc<MemDisk>) -> Self {
        let options = Options { growth_bytes: 1 << 16, map_bytes: 1 << 20, ..Options::default() };
        let (backend, mut writer, committer) =
            Backend::open(disk.clone(), Path::new("db"), options).unwrap();
        let (mvcc, mvcc_writer, restored) = Mvcc::open(backend, &mut writer).unwrap();
        Self { disk, writer, committer, mvcc, mvcc_writer, restored }
    }

    /// Commits all changes to the disk.
    pub(crate) fn commit(&mut self) {
        self.writer.end_local();
        self.committer.commit().unwrap();
    }

    pub(crate) fn reopen(mut self) -> Self {
        self.commit();
        let disk = self.disk.clone();
        drop(self);
        Self::open(disk)
    }

    pub(crate) fn put(&mut self, key: &str, value: &str) -> i64 {
        let mut txn = self.mvcc_writer.txn(&mut self.writer);
        txn.put(key.to_owned().into(), value.to_owned().into(), 0).unwrap();
        txn.end().unwrap().revision
    }

    /// Puts this key and enough others for several pages, and then changes its value in the file.
    pub(crate) fn put_damaged(&mut self, key: &str) {
        self.put(key, "balance=100");
        for _ in 0..10 {
            self.put("filler", &"f".repeat(1500));
        }
        self.commit();
        let bytes = platform::read_all(&*self.disk, Path::new("db"), u64::MAX).unwrap();
        let at = bytes.windows(11).position(|seen| seen == b"balance=100").unwrap();
        let file = self.disk.open(Path::new("db"), OpenMode::ReadWrite).unwrap();
        file.write_all_at(b"9", at as u64 + 8).unwrap();
    }

    pub(crate) fn delete(&mut self, key: &str, end: &str) -> usize {
        let mut txn = self.mvcc_writer.txn(&mut self.writer);
        txn.delete_range(key.as_bytes(), end.as_bytes()).unwrap().len()
    }

    /// The keys of all records.
    pub(crate) fn records(&self) -> Vec<RecordKey> {
        let mut records = Vec::new();
        let scanned = self.writer.scan(Bucket::Key, &[], None, &mut |key, _| {
            records.push(RecordKey::from_bytes(key).unwrap());
            ControlFlow::Continue(())
        });
        scanned.unwrap();
        records
    }

    /// Writes a record without telling the index, as a tool that edits the file does.
    pub(crate) fn forge(&mut self, key: &str, main: i64) -> RecordKey {
        let record = RecordKey { revision: Revision::new(main, 0), tombstone: false };
        let kv = KeyValue {
            key: key.to_owned().into(),
            create_revision: main,
            mod_revision: main,
            version: 1,
            ..KeyValue::default()
        };
        let value = crate::record::encode(&kv);
        self.writer.put(Bucket::Key, &record.to_bytes(), value);
        record
    }

    /// Runs a whole compaction.
    pub(crate) fn compact(&mut self, revision: i64) -> KeyValueHash {
        self.mvcc_writer.compact(&mut self.writer, revision).unwrap();
        self.finish_compaction().0
    }

    /// Runs the first unfinished compaction. Returns its hash, and the number of stale records.
    pub(crate) fn finish_compaction(&mut self) -> (KeyValueHash, usize) {
        while self.mvcc.compaction_hash_step(7).unwrap() {}
        loop {
            match self.mvcc_writer.compact_step(&mut self.writer, 5).unwrap() {
                CompactStep::More => {}
                CompactStep::Finished { hash, stale, .. } => return (hash, stale),
                step => panic!("unexpected {step:?}"),
            }
        }
    }
}
