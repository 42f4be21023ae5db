//! Runs other programs and reports which one failed.

use std::ffi::OsStr;
use std::io::ErrorKind;
use std::process::{Command, Stdio};
use std::time::Instant;

use crate::{Result, paths};

/// The cargo that runs this program, in the workspace directory; with `--locked` in CI.
pub(crate) fn cargo(arguments: &[&str]) -> Command {
    let mut command = in_workspace(&std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(arguments.first());
    if in_ci() && arguments.first() != Some(&"fmt") {
        command.arg("--locked");
    }
    command.args(arguments.iter().skip(1));
    command
}

/// A program that runs in the workspace directory, as it would from the command line.
pub(crate) fn in_workspace(program: &OsStr) -> Command {
    let mut command = Command::new(program);
    // `cargo run` sets these variables. Build scripts that read them, such as ring's, would run
    // again whenever a build from here follows one from the command line.
    for (name, _) in std::env::vars_os() {
        let starts_with = |prefix| name.to_str().is_some_and(|name| name.starts_with(prefix));
        if starts_with("CARGO_PKG_") || starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    command.current_dir(paths::workspace());
    command
}

pub(crate) fn in_ci() -> bool {
    std::env::var("CI").is_ok_and(|value| !value.is_empty() && value != "false")
}

/// Runs a step with its output on the terminal, and prints its duration.
pub(crate) fn step(name: &str, command: &mut Command) -> Result<()> {
    println!("== {name}");
    let start = Instant::now();
    let status =
        command.stdin(Stdio::null()).status().map_err(|error| cannot_start(command, &error))?;
    if !status.success() {
        return Err(format!("{name} failed ({status}): {}", command_line(command)));
    }
    println!("== {name}: {:.1} s", start.elapsed().as_secs_f64());
    Ok(())
}

/// Runs a program and returns its standard output; the error contains its standard error.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let done =
        command.stdin(Stdio::null()).output().map_err(|error| cannot_start(command, &error))?;
    if !done.status.success() {
        let stderr = String::from_utf8_lossy(&done.stderr);
        return Err(format!(
            "{} failed ({}): {}",
            command_line(command),
            done.status,
            stderr.trim()
        ));
    }
    Ok(String::from_utf8_lossy(&done.stdout).into_owned())
}

/// What cargo knows about the packages of the workspace, without their dependencies.
pub(crate) fn packages() -> Result<serde_json::Value> {
    let metadata = output(&mut cargo(&["metadata", "--format-version=1", "--no-deps"]))?;
    serde_json::from_str(&metadata).map_err(|error| format!("cannot read cargo metadata: {error}"))
}

pub(crate) fn command_line(command: &Command) -> String {
    let mut arguments = command.get_program().to_string_lossy().into_owned();
    for argument in command.get_args() {
        arguments.push(' ');
        arguments.push_str(&argument.to_string_lossy());
    }
    arguments
}

fn cannot_start(command: &Command, error: &std::io::Error) -> String {
    let program = command.get_program().to_string_lossy();
    if error.kind() == ErrorKind::NotFound {
        format!("{program} is not installed or not on PATH")
    } else {
        format!("cannot start {program}: {error}")
    }
}
