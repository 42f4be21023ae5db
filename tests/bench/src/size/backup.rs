//! Runs `quorate-backup` on a store, with a directory next to the members' data.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::store::Store;
use crate::compare::TemporaryDir;

/// A verified backup. It is deleted when it is dropped, and so is what was restored from it.
pub(super) struct Backup<'a> {
    program: &'a Path,
    dir: TemporaryDir,
    manifest: Value,
}

impl<'a> Backup<'a> {
    pub(super) fn save(program: &'a Path, store: &Store) -> Result<Self> {
        let mut backup = Backup {
            program,
            dir: TemporaryDir(store.dir().join("backup")),
            manifest: Value::Null,
        };
        std::fs::create_dir_all(&backup.dir.0)?;
        let endpoints = format!("--endpoints={}", store.endpoint());
        let flags = ["--directory=bench", "--name=one", &endpoints];
        backup.manifest = backup.run("save", &flags, "--scratch-dir", &backup.dir.0)?;
        Ok(backup)
    }

    pub(super) fn restore(&self) -> Result<Value> {
        let field = |name: &str| self.manifest[name].as_str().unwrap_or_default();
        let flags = [
            &format!("--snapshot={}", field("key")),
            &format!("--sha256={}", field("sha256")),
            "--name=restored",
            "--initial-advertise-peer-urls=http://127.0.0.1:2380",
            "--initial-cluster-token=restored",
        ];
        self.run("restore", &flags, "--data-dir", &self.dir.0.join("data"))
    }

    fn run(&self, verb: &str, flags: &[&str], dir_flag: &str, dir: &Path) -> Result<Value> {
        let mut command = Command::new(self.program);
        connect::remove_variables(&mut command);
        command.arg(verb).args(flags).arg(dir_flag).arg(dir);
        command.arg("--store").arg(self.dir.0.canonicalize()?);
        let program = self.program.display();
        let output = command.output();
        let output =
            output.with_context(|| format!("cannot run {program}; check --backup-program"))?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{program} {verb} failed: {errors}");
        Ok(serde_json::from_slice(&output.stdout)?)
    }
}
