//! Disks that are slow or hang, by a library that the member's process loads (sync.c), and files whose
//! damage a member cannot notice.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::member::Member;

/// Lets etcd rewrite the database of a stopped member, which leaves its pages without checksums.
pub fn remove_checksums(data_dir: &Path) {
    let etcdutl = crate::tool("etcdutl").expect("etcdutl comes with etcdctl");
    let output = Command::new(etcdutl).arg("defrag").arg("--data-dir").arg(data_dir).output();
    let output = output.expect("etcdutl starts");
    assert!(output.status.success(), "{output:?}");
}

/// Delays the fsyncs of one member.
#[derive(Debug)]
pub struct SyncDelay(File);

impl SyncDelay {
    /// Must be called before the member starts. Affects files whose paths end with `suffix`.
    pub fn of(member: &mut Member, suffix: &str, dir: &Path) -> Self {
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/sync.c");
        let shim = dir.join("sync.so");
        if !shim.exists() {
            let mut cc = Command::new("cc");
            cc.args(["-shared", "-fPIC", "-O1", "-o"]).arg(&shim);
            let status = cc.arg(source).status();
            let status = status.expect("cc starts; the build needs it too");
            assert!(status.success(), "cc: {status}");
        }
        let path = dir.join(format!("sync-delay-{}", member.name));
        let delay = Self(File::create(&path).expect("the file can be created"));
        delay.set(Duration::ZERO);
        member.env.push(("LD_PRELOAD".into(), shim.into()));
        member.env.push(("SYNC_DELAY_FILE".into(), path.into()));
        member.env.push(("SYNC_DELAY_OF".into(), suffix.into()));
        delay
    }

    /// Each sync takes so long, including one that is running.
    pub fn set(&self, delay: Duration) {
        let ms = delay.as_millis() as i64;
        let written = self.0.write_all_at(&ms.to_ne_bytes(), 0);
        written.expect("the file is writable");
    }
}
