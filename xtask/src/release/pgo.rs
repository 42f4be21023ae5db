//! Profile-guided optimisation of the member; see decision 81.
//!
//! ```text
//! make pgo                       target/pgo/quorate.profdata, from an instrumented member under load
//! QUORATE_PGO=FILE make release  builds with that profile, and publishes it; so do the images
//! ```
//!
//! No two runs give the same profile, so it is an input of a build, like the source.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::toolchain::Architecture;
use crate::Result;
use crate::paths::read;

pub(super) const EXTENSION: &str = "profdata";

pub(super) const VARIABLE: &str = "QUORATE_PGO";

/// The start of the symbols of the crate `rpc`. Their hashes change with the compiler, and with the
/// version or the features of nearly every crate of the member.
const SYMBOL_PREFIX: &[u8] = b"_ZN3rpc";

/// The file that [`VARIABLE`] names.
pub(crate) struct Profile(PathBuf);

impl Profile {
    /// The profile for a build with this cargo profile, if there is one. It fits only this machine's
    /// architecture, because no other can be trained here.
    pub(crate) fn of(architecture: Architecture, cargo_profile: &str) -> Result<Option<Profile>> {
        let Some(file) = std::env::var_os(VARIABLE).filter(|file| !file.is_empty()) else {
            return Ok(None);
        };
        let file = fs::canonicalize(&file).map_err(|error| {
            format!(
                "cannot read {VARIABLE}={}: {error}; `make pgo` records a profile",
                file.display()
            )
        })?;
        let applies = architecture == Architecture::host()? && cargo_profile == "release";
        Ok(applies.then_some(Profile(file)))
    }

    pub(crate) fn rust_flags(&self) -> Vec<String> {
        vec![format!("-Cprofile-use={}", self.0.display())]
    }

    /// Returns an error if the compiler has ignored the profile, which it does silently.
    pub(crate) fn check_used_by(&self, member: &Path) -> Result<()> {
        if share_symbols(&read(&self.0)?, &read(member)?) {
            return Ok(());
        }
        Err(format!(
            "{} names no function of {}, expected a profile of the same version, libraries and compiler; \
             record one with `make pgo`",
            self.0.display(),
            member.display()
        ))
    }

    pub(super) fn is_in(&self, folder: &Path) -> bool {
        fs::canonicalize(folder).is_ok_and(|folder| self.0.starts_with(folder))
    }

    pub(super) fn copy_to(&self, file: &Path) -> Result<()> {
        let copied = fs::copy(&self.0, file).map(drop);
        copied.map_err(|error| format!("cannot write {}: {error}", file.display()))
    }
}

/// Both kinds of file have the names of functions as plain text.
fn share_symbols(profile: &[u8], program: &[u8]) -> bool {
    !symbols(profile).is_disjoint(&symbols(program))
}

/// A symbol ends with `17h`, a hash of 16 digits, and `E`.
fn symbols(file: &[u8]) -> BTreeSet<&[u8]> {
    const END_BYTES: usize = 20;
    let starts = (0..file.len()).filter(|start| file[*start..].starts_with(SYMBOL_PREFIX));
    let symbols = starts.filter_map(|start| {
        let mut ends = file[start..].windows(END_BYTES);
        let end = ends.position(|end| end.starts_with(b"17h") && end.ends_with(b"E"))?;
        Some(&file[start..start + end + END_BYTES])
    });
    symbols.collect()
}

#[cfg(test)]
mod tests {
    use super::share_symbols;

    #[test]
    fn a_profile_fits_only_a_program_with_the_same_hashes() {
        let profile =
            b"\x07_ZN3rpc4grpc6answer17h0123456789abcdefEabc_ZN3std2rt17h0123456789abcdefE";
        assert!(share_symbols(profile, b"\0_ZN3rpc4grpc6answer17h0123456789abcdefE.llvm.7\0"));
        let other = b"\0_ZN3rpc4grpc6answer17hffff456789abcdefE\0_ZN3std2rt17h0123456789abcdefE\0";
        assert!(!share_symbols(profile, other));
    }
}
