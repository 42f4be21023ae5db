//! The measurements of long suites.

use std::fs::OpenOptions;
use std::io::Write as _;

/// Prints a text, and appends it to the file that `QUORATE_FIGURES` names, which xtask prints.
///
/// # Panics The file cannot be written.
pub fn publish(text: &str) {
    eprintln!("{text}");
    if let Some(path) = std::env::var_os("QUORATE_FIGURES") {
        OpenOptions::new()
            .create(true)
            .append(true)
            .open(path)
            .and_then(|mut file| file.write_all(text.as_bytes()))
            .expect("the file of QUORATE_FIGURES is writable");
    }
}
