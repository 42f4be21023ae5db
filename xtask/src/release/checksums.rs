//! `SHA256SUMS`, and its OpenPGP signature `SHA256SUMS.asc`.
//!
//! GnuPG signs with a key of the user's keyring, which may be on a token. This program never reads it.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::{Result, steps};

/// Its value selects the key, as for `gpg --local-user`.
const KEY_VARIABLE: &str = "QUORATE_SIGNING_KEY";

const SUMS: &str = "SHA256SUMS";
const SIGNATURE: &str = "SHA256SUMS.asc";

/// `cargo xtask sign DIRECTORY`: signs the checksums of a release that is built already.
pub(crate) fn command(arguments: &[String]) -> Result<()> {
    let (Some(key), [folder]) = (key(), arguments) else {
        return Err(format!("expected {KEY_VARIABLE}=FINGERPRINT cargo xtask sign DIRECTORY"));
    };
    let mut check = Command::new("sha256sum");
    steps::output(check.current_dir(folder).args(["--check", "--strict", "--quiet", SUMS]))?;
    sign(Path::new(folder), &key)
}

/// Returns an error if a key is named but missing, so that no build is in vain.
pub(crate) fn check_key() -> Result<()> {
    let Some(key) = key() else { return Ok(()) };
    let listed = steps::output(Command::new("gpg").args(["--list-secret-keys", "--", &key]));
    listed.map(drop).map_err(|error| {
        format!("{error}; set {KEY_VARIABLE} to a fingerprint from `gpg --list-secret-keys`")
    })
}

/// Writes the checksums of the files with these endings, and signs them if there is a key.
pub(crate) fn write(folder: &Path, endings: &[&str]) -> Result<()> {
    let failed = |error| format!("cannot write the checksums of {}: {error}", folder.display());
    let entries = fs::read_dir(folder).map_err(failed)?.flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let mut names: Vec<String> =
        names.filter(|name| endings.iter().any(|ending| name.ends_with(ending))).collect();
    names.sort();
    let sums = steps::output(Command::new("sha256sum").current_dir(folder).arg("--").args(names))?;
    if folder.join(SIGNATURE).exists() {
        fs::remove_file(folder.join(SIGNATURE)).map_err(failed)?;
    }
    fs::write(folder.join(SUMS), sums).map_err(failed)?;
    match key() {
        Some(key) => sign(folder, &key),
        None => {
            println!(
                "{} is not signed, because {KEY_VARIABLE} is not set",
                folder.join(SUMS).display()
            );
            Ok(())
        }
    }
}

fn key() -> Option<String> {
    std::env::var(KEY_VARIABLE).ok().filter(|key| !key.is_empty())
}

fn sign(folder: &Path, key: &str) -> Result<()> {
    let mut gpg = Command::new("gpg");
    gpg.args(["--batch", "--yes", "--armor", "--detach-sign", "--local-user", key, "--output"]);
    gpg.arg(folder.join(SIGNATURE)).arg("--").arg(folder.join(SUMS));
    steps::step(&format!("sign {SUMS}"), &mut gpg)
}
