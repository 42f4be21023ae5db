//! Prints reports, whose text from the cluster must not control the terminal.

use std::fmt::Write as _;
use std::io::{ErrorKind, Write as _};

use anyhow::{Context as _, Result};
use serde_json::Value;

/// Text from the cluster is cut off after this many characters in a cell of the table, and in a line.
pub const CELL_CHARACTERS_MAX: usize = 100;
pub const LINE_CHARACTERS_MAX: usize = 2000;

/// Writes a report to standard output, whose reader may have ended.
pub(crate) fn print(report: &str) -> Result<()> {
    match std::io::stdout().write_all(report.as_bytes()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        written => written.context("cannot print the report"),
    }
}

/// Formats a value. JSON itself escapes only the control characters below the space.
pub(crate) fn json(value: &Value) -> String {
    let mut text = String::new();
    for character in format!("{value:#}\n").chars() {
        match character {
            '\u{7f}'..='\u{9f}' => text += &format!("\\u{:04x}", u32::from(character)),
            _ => text.push(character),
        }
    }
    text
}

/// The content of a cell of a table.
pub(crate) fn cell(content: &str) -> String {
    readable::printable_within(content, CELL_CHARACTERS_MAX)
}

/// Appends a line to `text`.
pub(crate) fn line(start: &str, content: &str, text: &mut String) {
    let _ = writeln!(text, "{start}{}", readable::printable_within(content, LINE_CHARACTERS_MAX));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_from_the_cluster_cannot_control_the_terminal() {
        let text = "\"\u{e9}\"\n\u{1b}[2J\u{9b}\u{202e}";
        assert_eq!(cell(text), r#""é"\x0a\x1b[2J\xc2\x9b\xe2\x80\xae"#);
    }
}
