//! The settings of the log of the process.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};

use crate::flags::Given;
use crate::journal;
use crate::log::{Log, Rotation};

/// `--log-*` and `--logger`
pub(super) fn settings(given: &Given, warn: &mut Vec<String>) -> Result<Log> {
    let level = match given.text("log-level").to_ascii_lowercase().as_str() {
        "" => "info".to_owned(),
        "warning" => "warn".to_owned(),
        level => level.to_owned(),
    };
    ensure!(
        ["debug", "info", "warn", "error", "dpanic", "panic", "fatal"].contains(&level.as_str()),
        "invalid value {level:?} for flag --log-level: expected debug, info, warn, error, panic or fatal"
    );
    let format = given.text("log-format");
    ensure!(
        matches!(format, "" | "json" | "console"),
        "invalid value {format:?} for flag --log-format: expected json or console"
    );
    let logger = given.text("logger");
    ensure!(logger == "zap", "invalid value {logger:?} for flag --logger: expected zap");
    let mut outputs: Vec<String> = Vec::new();
    for output in given.list("log-outputs") {
        let output = without_nonblock(output, warn);
        let mut forms = ["file://localhost/", "file:///", "file:/"].into_iter();
        let path = forms.find_map(|form| Some(format!("/{}", output.strip_prefix(form)?)));
        let output = path.unwrap_or(output);
        if !outputs.contains(&output) {
            outputs.push(output);
        }
    }
    if outputs.is_empty() {
        outputs.push("default".to_owned());
    }
    let rotation = rotation(given, &outputs, warn)?;
    for output in &outputs {
        if output == journal::OUTPUT {
            ensure!(
                outputs.len() == 1,
                "--log-outputs={} has {output} and other outputs; use only {output}, or only the others",
                outputs.join(",")
            );
            continue;
        }
        // Checked before the first file is created. Rotation creates the directory, as in etcd.
        let folder = Path::new(output).parent().filter(|folder| !folder.as_os_str().is_empty());
        ensure!(
            rotation.is_some() || folder.is_none_or(Path::is_dir),
            "invalid value {output:?} for flag --log-outputs: its directory does not exist; create it first"
        );
    }
    Ok(Log { level, json: format != "console", outputs, rotation })
}

/// RKE2 sets `nonblock:stderr`, with which its build of etcd drops the lines that an output does not
/// take. Every output does that here, so the prefix has no effect, and must not become a file's name.
fn without_nonblock(output: String, warn: &mut Vec<String>) -> String {
    let Some(rest) = output.strip_prefix("nonblock:") else {
        return output;
    };
    let Some((name, parameters)) = rest.split_once('?') else {
        return rest.to_owned();
    };
    warn.push(format!("--log-outputs={output}: the parameters {parameters} have no effect"));
    name.to_owned()
}

/// `--enable-log-rotation` and `--log-rotation-config-json`
fn rotation(given: &Given, outputs: &[String], warn: &mut Vec<String>) -> Result<Option<Rotation>> {
    if !given.bool("enable-log-rotation") {
        if given.is_set("log-rotation-config-json") {
            warn.push(
                "--log-rotation-config-json has no effect without --enable-log-rotation".to_owned(),
            );
        }
        return Ok(None);
    }
    let is_stream = |output: &&String| matches!(output.as_str(), "default" | "stderr" | "stdout");
    let files = outputs.iter().filter(|output| !is_stream(output)).count();
    // etcd accepts the journal, and several streams, in place of the file.
    ensure!(
        files == 1 || (files == 0 && outputs.len() > 1),
        "--log-outputs requires a single file path when --log-rotate-config-json is defined: with --enable-log-rotation, --log-outputs={} must have exactly one file",
        outputs.join(",")
    );
    let json = given.text("log-rotation-config-json");
    let rotation = Rotation::from_json(json)
        .with_context(|| format!("invalid value {json:?} for flag --log-rotation-config-json"))?;
    if files == 0 || outputs == [journal::OUTPUT] {
        warn.push("--enable-log-rotation has no effect: --log-outputs has no file".to_owned());
    }
    Ok(Some(rotation))
}
