//! The prompt for a password on a terminal.

use std::io::{self, IsTerminal as _, Write as _};

use anyhow::{Context as _, Result, bail};
use crossterm::terminal;

const CTRL_C: u8 = 0x03;
const CTRL_D: u8 = 0x04;
const CTRL_H: u8 = 0x08;
const CTRL_U: u8 = 0x15;
const DELETE: u8 = 0x7f;

/// Reads a password without showing it; `None` if standard input is not a terminal. A script would
/// hang on a pipe that stays open.
pub(crate) fn password() -> Result<Option<String>> {
    if !io::stdin().is_terminal() {
        return Ok(None);
    }
    // Before the prompt, so that nothing is echoed. In raw mode Ctrl-C is a byte, and cannot end the
    // process while the echo is off.
    terminal::enable_raw_mode().context("cannot switch off the echo of the terminal")?;
    let _ = write!(io::stderr(), "Password: ");
    let typed = line(io::stdin().lock());
    let _ = terminal::disable_raw_mode();
    let _ = writeln!(io::stderr());
    typed.map(Some)
}

fn line(input: impl io::BufRead) -> Result<String> {
    let mut typed = Vec::new();
    for byte in input.bytes() {
        match byte.context("cannot read the password")? {
            b'\r' | b'\n' => return String::from_utf8(typed).context("the password is not UTF-8"),
            CTRL_C | CTRL_D => break,
            CTRL_U => typed.clear(),
            // A character ends with its continuation bytes.
            CTRL_H | DELETE => while typed.pop().is_some_and(|last| last & 0xc0 == 0x80) {},
            byte => typed.push(byte),
        }
    }
    bail!("no password was entered")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_can_be_corrected_or_cancelled() {
        let typed = |keys: &str| line(keys.as_bytes()).ok();
        assert_eq!(typed("x\x15a\u{e9}\x7fb\rc").as_deref(), Some("ab"));
        assert_eq!(typed("ab\x03\r"), None);
        assert_eq!(typed("ab"), None);
    }
}
