//! Sends commands to the supervisor of a running cluster.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use serde_json::Value;

use crate::process::workspace;
use crate::supervisor::SOCKET;

/// The commands that the supervisor accepts.
pub(crate) const NAMES: &[&str] = &[
    "kill", "start", "replace", "add", "remove", "cut", "heal", "signal", "image", "forward",
    "guest", "status",
];

/// The directory of all clusters, one subdirectory each. `QUORATE_KUBE_DIR` names a single
/// cluster's directory instead.
pub(crate) fn clusters() -> PathBuf {
    workspace().join("target/kube")
}

/// Runs a command from the command line.
pub(crate) fn run(words: &[&str]) -> Result<()> {
    let mut words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
    if let [word, file] = words.as_mut_slice()
        && word == "image"
    {
        // The supervisor has another working directory, so it needs an absolute path.
        *file = std::fs::canonicalize(&*file)
            .with_context(|| format!("cannot read {file}"))?
            .display()
            .to_string();
    }
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let text = send(&running_cluster()?, &words)?;
    if !text.is_empty() {
        println!("{}", text.trim_end());
    }
    Ok(())
}

/// Sends a command to the cluster with this directory. Returns its output.
pub(crate) fn send(dir: &Path, words: &[&str]) -> Result<String> {
    let socket = dir.join(SOCKET);
    let mut stream = UnixStream::connect(&socket)
        .with_context(|| format!("no cluster listens on {}", socket.display()))?;
    writeln!(stream, "{}", serde_json::to_string(words)?)?;
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line)?;
    let response: Value = serde_json::from_str(&line).context("the cluster has ended")?;
    match (&response["ok"], &response["error"]) {
        (Value::String(text), _) => Ok(text.clone()),
        (_, Value::String(error)) => bail!("{error}"),
        _ => bail!("invalid response: {line}"),
    }
}

/// The directory of the only running cluster, or the one in `QUORATE_KUBE_DIR`.
pub(crate) fn running_cluster() -> Result<PathBuf> {
    if let Some(dir) = std::env::var_os("QUORATE_KUBE_DIR") {
        return Ok(dir.into());
    }
    let mut found = Vec::new();
    for entry in std::fs::read_dir(clusters()).into_iter().flatten() {
        let dir = entry?.path();
        if UnixStream::connect(dir.join(SOCKET)).is_ok() {
            found.push(dir);
        }
    }
    match found.as_slice() {
        [only] => Ok(only.clone()),
        [] => bail!("no cluster runs; `kube-cluster up` starts one"),
        several => bail!("several clusters run; set QUORATE_KUBE_DIR to one of {several:?}"),
    }
}
