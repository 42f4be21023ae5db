//! `kubectl_complete-quorate`: kubectl's completion runs it with the arguments after `kubectl quorate`, of which the
//! last one is incomplete, and reads the candidates. It runs `kubectl-quorate __complete`.
#![forbid(unsafe_code)]

use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

const PLUGIN: &str = "kubectl-quorate";

fn main() -> ExitCode {
    // The plugin is in the same directory, or on PATH.
    let in_same_directory = std::env::current_exe()
        .ok()
        .map(|own| own.with_file_name(PLUGIN))
        .filter(|path| path.exists());
    let plugin = in_same_directory.unwrap_or_else(|| PathBuf::from(PLUGIN));
    let error = Command::new(&plugin).arg("__complete").args(std::env::args_os().skip(1)).exec();
    eprintln!("error: cannot run {}: {error}", plugin.display());
    ExitCode::FAILURE
}
