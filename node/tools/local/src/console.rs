//! Runs `quorate console` for the local cluster.

use std::io::{BufRead as _, BufReader};
use std::process::{ChildStdin, Command, Stdio};

use anyhow::{Context as _, Result, ensure};

/// Returns the address of the console, and its input, at whose end it exits.
pub(crate) fn start(endpoints: &str) -> Result<(String, Option<ChildStdin>)> {
    let program = std::env::current_exe().context("cannot find this program's own file")?;
    let mut child = connect::remove_variables(&mut Command::new(program))
        .args(["console", "--until-end-of-input", "--endpoints", endpoints])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .context("cannot start `quorate console`")?;
    let output = child.stdout.take().context("the console has no output")?;
    let mut address = String::new();
    BufReader::new(output).read_line(&mut address)?;
    ensure!(
        !address.is_empty(),
        "`quorate console` has printed no address; see its error above, or omit --console"
    );
    Ok((address.trim_end().to_owned(), child.stdin.take()))
}
