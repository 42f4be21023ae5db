//! Fuzz target: the restore of a released archive in which one object has changed bytes. The content
//! of a segment is changed before it is compressed, so that its checksum is right.

use std::fs;
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};

use ::fuzz::{Rng as _, SeededRng, mutate, pick};
use clap::Parser as _;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use testkit::Release;

use crate::progress::Progress;
use crate::{Command, Flags, restore};

#[test]
fn a_changed_archive_is_restored_or_leaves_no_member() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _entered = runtime.enter();
    // Each restore syncs its files, which takes no time in memory.
    let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
    let dir = dir.unwrap();
    let points = Release::LATEST.description("backups");
    Release::LATEST.unpack("backups", dir.path());
    let data = dir.path().join("data");
    ::fuzz::run("archives", 40, |rng| {
        let name = *pick(rng, &["plain", "plain", "plain", "encrypted"]);
        let store = dir.path().join(name);
        let file = pick_object(rng, &store);
        let valid = fs::read(&file).unwrap();
        fs::write(&file, changed(rng, &valid)).unwrap();
        let mut words = vec![
            "quorate-backup".to_owned(),
            "restore".to_owned(),
            format!("--store={}", store.display()),
            format!("--data-dir={}", data.display()),
            "--name=new".to_owned(),
            "--initial-advertise-peer-urls=http://127.0.0.1:1".to_owned(),
            "--initial-cluster-token=new".to_owned(),
        ];
        let key = format!("--encryption-key-file={}", dir.path().join("key").display());
        words.extend((name == "encrypted").then_some(key));
        let point = pick(rng, &points[name].as_array().unwrap()[1..]);
        let flags = point["flags"].as_array().unwrap().iter();
        words.extend(flags.map(|flag| flag.as_str().unwrap().to_owned()));
        let Command::Restore(flags) = Flags::parse_from(words).command else {
            unreachable!("the command is restore");
        };
        let is_restored = restore::run(&flags, &Progress::default()).is_ok();
        assert_eq!(data.join("member").exists(), is_restored);
        // A restore that fails early has not created it.
        let _ = fs::remove_dir_all(&data);
        fs::write(&file, valid).unwrap();
        is_restored
    });
}

fn pick_object(rng: &mut SeededRng, store: &Path) -> PathBuf {
    let folder = *pick(rng, &["d/revisions", "d/revisions", "d/snapshots"]);
    let files = fs::read_dir(store.join(folder)).unwrap();
    let mut files: Vec<PathBuf> = files.map(|file| file.unwrap().path()).collect();
    files.sort();
    pick(rng, &files).clone()
}

fn changed(rng: &mut SeededRng, valid: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    if GzDecoder::new(valid).read_to_end(&mut bytes).is_err() || rng.one_in(5) {
        bytes = valid.to_vec();
        mutate(rng, &mut bytes);
        return bytes;
    }
    mutate(rng, &mut bytes);
    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(&bytes).unwrap();
    encoder.finish().unwrap()
}
