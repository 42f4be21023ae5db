//! The prompt for a password on a terminal.
//!
//! The kernel edits the line. rpassword would open `/dev/tty`, which a command under `su -c` does
//! not have, and would drop tabs from the password.

use std::io::{self, BufRead as _, IsTerminal as _, Write as _};

use anyhow::{Context as _, Result};
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, tcgetattr, tcsetattr};

/// Reads a password without showing it; `None` if standard input is not a terminal. A script would
/// hang on a pipe that stays open.
pub(crate) fn password() -> Result<Option<String>> {
    if !io::stdin().is_terminal() {
        return Ok(None);
    }
    let line = hidden_line().context("cannot read a password from the terminal")?;
    let line = String::from_utf8(line).context("the password is not UTF-8")?;
    Ok(Some(line.strip_suffix('\n').context("no password was entered")?.to_owned()))
}

/// The line has no line break at its end if Ctrl-C or Ctrl-D has ended it.
fn hidden_line() -> io::Result<Vec<u8>> {
    let usual = tcgetattr(io::stdin())?;
    let mut hidden = usual.clone();
    // Ctrl-C ends the line instead of the process, which would leave the echo off.
    hidden.local_modes =
        (usual.local_modes | LocalModes::ICANON) - LocalModes::ECHO - LocalModes::ISIG;
    hidden.special_codes[SpecialCodeIndex::VEOL] = usual.special_codes[SpecialCodeIndex::VINTR];
    // Before the prompt, so that a fast answer is not echoed.
    tcsetattr(io::stdin(), OptionalActions::Now, &hidden)?;
    let _ = write!(io::stderr(), "Password: ");
    let mut input = io::stdin().lock();
    let line = input.fill_buf().map(<[u8]>::to_vec).inspect(|line| input.consume(line.len()));
    tcsetattr(io::stdin(), OptionalActions::Now, &usual)?;
    let _ = writeln!(io::stderr());
    line
}
