//! Makes a copy of a Go module that a build can change.
//!
//! Go's module cache must not be changed, and `go build -overlay` rejects files in it. So the module is
//! copied, and another go.mod replaces the module by the copy:
//!
//! ```text
//! go list -m ──▶ module cache ──copy──▶ FOLDER/source
//! go.mod ──copy──▶ FOLDER/go.mod, replace MODULE => FOLDER/source ──▶ go build -modfile
//! ```

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Result, steps};

pub(crate) struct ModuleCopy {
    /// The directory of the copy.
    pub(crate) source: PathBuf,
    /// The go.mod for `go build -modfile`.
    pub(crate) modfile: PathBuf,
}

impl ModuleCopy {
    /// Replaces the only occurrence of `original` in a file, and appends the code that this needs.
    pub(crate) fn replace(
        &self,
        file: &str,
        original: &str,
        replacement: &str,
        appended: &str,
    ) -> Result<()> {
        let file = self.source.join(file);
        let source = fs::read_to_string(&file)
            .map_err(|error| format!("cannot read {}: {error}", file.display()))?;
        let found = source.matches(original).count();
        if found != 1 {
            return Err(format!(
                "{} contains `{original}` {found} times, expected once; adapt that text in xtask/src to this version",
                file.display()
            ));
        }
        fs::write(&file, source.replace(original, replacement) + appended)
            .map_err(|error| format!("cannot write {}: {error}", file.display()))
    }
}

/// Copies the module `name` into `folder`, in the version that the go.mod in `pin` requires.
pub(crate) fn create(pin: &Path, name: &str, folder: &Path) -> Result<ModuleCopy> {
    // A module has a directory only after it was downloaded.
    steps::output(&mut go(pin, &["mod", "download", name]))?;
    let original = steps::output(&mut go(pin, &["list", "-m", "-f", "{{.Dir}}", name]))?;
    let source = folder.join("source");
    // Files in the module cache are read-only.
    steps::output(
        Command::new("cp").args(["-r", "--no-preserve=mode", original.trim()]).arg(&source),
    )?;
    let modfile = folder.join("go.mod");
    steps::output(Command::new("cp").args(["go.mod", "go.sum"]).arg(folder).current_dir(pin))?;
    let replace = format!("-replace={name}={}", source.display());
    steps::output(go(pin, &["mod", "edit", &replace]).arg(&modfile))?;
    Ok(ModuleCopy { source, modfile })
}

/// A command of Go in the directory of a go.mod.
pub(crate) fn go(pin: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new("go");
    command.current_dir(pin).args(arguments);
    command
}
