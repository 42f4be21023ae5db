//! The lines of a mirror. It outlives its terminal, so a line that cannot be written is dropped.

use std::fmt::Arguments;
use std::io::Write as _;

/// Writes to standard error. Text from a member reaches the terminal without its control characters.
pub(super) fn note(text: Arguments<'_>) {
    let text = text.to_string().replace(char::is_control, " ");
    let _ = writeln!(std::io::stderr(), "{text}");
}

/// Writes the result to standard output.
pub(super) fn result(text: Arguments<'_>) {
    let _ = writeln!(std::io::stdout(), "{text}");
}
