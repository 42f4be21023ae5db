//! The prompt for a password on a terminal.

use std::io::{self, IsTerminal as _};

use anyhow::{Context as _, Result};

/// Reads a password without showing it; `None` if standard input is not a terminal, because nobody
/// would answer the prompt of a script.
pub(crate) fn password() -> Result<Option<String>> {
    let typed = io::stdin().is_terminal().then(|| rpassword::prompt_password("Password: "));
    typed.transpose().context("cannot read a password from the terminal; set ETCDCTL_PASSWORD")
}
