//! What the test programs in `tests/` share: etcd's Go module, and the output of its suites.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

mod cases;

pub use cases::{Case, Outcome};

/// The directory of the Go module that contains the suites. `None` without Go.
pub fn module() -> Option<PathBuf> {
    let output = Command::new("go")
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("etcd-common"))
        .args(["mod", "download", "-json", "go.etcd.io/etcd/tests/v3"])
        .output()
        .ok()?;
    let module: serde_json::Value = serde_json::from_slice(&output.stdout).ok()?;
    module["Dir"].as_str().map(PathBuf::from)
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
