//! An image whose members have disks that a test can slow down, each on its own.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};

use crate::control::run;
use crate::world::{World, workspace};

/// A delay that outlasts every test.
pub(crate) const HANGS_MS: i64 = 3_600_000;

/// The disks of the members `q-0` to `q-3`.
pub(crate) struct SlowDisks {
    dir: PathBuf,
}

impl SlowDisks {
    /// Adds an image with this name, and selects it in `spec`.
    pub(crate) fn install(world: &World, image: &str, spec: &mut Value) -> Self {
        Self::install_for(world, image, "", spec)
    }

    /// The same, but only the files whose paths end with `files` become slow.
    pub(crate) fn install_for(world: &World, image: &str, files: &str, spec: &mut Value) -> Self {
        let dir = world.dir().join(image);
        fs::create_dir_all(&dir).expect("the test directory is writable");
        let source = workspace().join("tests/testkit/src/sync.c");
        run(Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&dir.join("so"), &source]));
        for member in ["q-0", "q-1", "q-2", "q-3"] {
            fs::write(dir.join(member), [0; 8]).expect("the test directory is writable");
        }
        // The first argument is the name of the member.
        let script = format!(
            "#!/bin/sh\nexport LD_PRELOAD='{0}/so' SYNC_DELAY_FILE='{0}'/\"${{1#--name=}}\" SYNC_DELAY_OF='{files}'\nexec '{1}' \"$@\"\n",
            dir.display(),
            testkit::quorate().display()
        );
        let program = dir.join("program");
        fs::write(&program, script)
            .and_then(|()| fs::set_permissions(&program, fs::Permissions::from_mode(0o755)))
            .expect("the test directory is writable");
        world.kubelet.add_image(&format!("/{image}:{}", testkit::VERSION), program);
        spec["image"]["repository"] = json!(format!("registry.invalid/{image}"));
        Self { dir }
    }

    /// Each sync of this member takes so long, including one that is running.
    pub(crate) fn delay(&self, member: &str, ms: i64) {
        // In place, because the member has mapped the file.
        let file = File::options().write(true).open(self.dir.join(member));
        let written = file.and_then(|file| file.write_all_at(&ms.to_ne_bytes(), 0));
        written.expect("the file is writable");
    }
}
