//! The settings of the log of the process.

use std::path::Path;

use anyhow::{Result, ensure};

use crate::flags::Given;
use crate::journal;

/// `--log-*`
#[derive(Debug, Clone)]
pub(crate) struct Log {
    /// `--log-level`
    pub level: String,
    /// `--log-format=json`
    pub json: bool,
    /// `--log-outputs`
    pub outputs: Vec<String>,
}

/// `--log-*` and `--logger`
pub(super) fn settings(given: &Given) -> Result<Log> {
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
    ensure!(
        logger == "zap",
        "invalid value {logger:?} for flag --logger: expected zap"
    );
    let mut outputs: Vec<String> = Vec::new();
    for output in given.list("log-outputs") {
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
    for output in &outputs {
        if output == journal::OUTPUT {
            ensure!(
                outputs.len() == 1,
                "--log-outputs={} has {output} and other outputs; use only {output}, or only the others",
                outputs.join(",")
            );
            continue;
        }
        // Checked before the first file is created.
        let folder = Path::new(output)
            .parent()
            .filter(|folder| !folder.as_os_str().is_empty());
        ensure!(
            folder.is_none_or(Path::is_dir),
            "invalid value {output:?} for flag --log-outputs: its directory does not exist; create it first"
        );
    }
    Ok(Log {
        level,
        json: format != "console",
        outputs,
    })
}
