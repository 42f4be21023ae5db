//! What the test programs in `tests/` share: the Go modules of foreign suites, and their output.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

mod cases;

pub use cases::{Case, Outcome};

/// The directory of the Go module that contains etcd's suites. `None` without Go.
pub fn module() -> Option<PathBuf> {
    module_of("etcd-common", "go.etcd.io/etcd/tests/v3")
}

/// The directory of a Go module, in the version that the go.mod in `folder` of this package pins.
/// `None` without Go.
pub fn module_of(folder: &str, module: &str) -> Option<PathBuf> {
    let output = Command::new("go")
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(folder))
        .args(["mod", "download", "-json", module])
        .output()
        .ok()?;
    let module: serde_json::Value = serde_json::from_slice(&output.stdout).ok()?;
    module["Dir"].as_str().map(PathBuf::from)
}

/// The version of that module in the paths of a program that is built with `-trimpath`: the required
/// one, also if go.mod replaces it.
pub fn required_version(folder: &str, module: &str) -> Option<String> {
    let output = Command::new("go")
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(folder))
        .args(["list", "-m", "-f", "{{.Version}}", module])
        .output()
        .ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Prints a text, and appends it to the file of `QUORATE_FIGURES`, which `make more` prints.
pub fn publish(text: &str) {
    eprintln!("{text}");
    if let Some(path) = std::env::var_os("QUORATE_FIGURES") {
        OpenOptions::new()
            .create(true)
            .append(true)
            .open(path)
            // One write, because several threads append.
            .and_then(|mut file| file.write_all(format!("{text}\n").as_bytes()))
            .expect("the file of QUORATE_FIGURES is writable");
    }
}
