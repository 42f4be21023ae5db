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
use std::process::{Command, Stdio};

use super::toolchain::{Architecture, rust_sysroot};
use super::{packages, programs};
use crate::{Result, paths, steps, tools};

pub(super) const EXTENSION: &str = "profdata";

const VARIABLE: &str = "QUORATE_PGO";

/// Code that the training does not run becomes slower, so this is every kind of load that has a benchmark.
const TRAINING: [&[&str]; 2] = [
    &[
        "compare",
        "--quick",
        "--only=put-one,put,range-l,range-s,put-1k,txn-mixed,put-json,range-json,lock,watch-10k,put-tls,\
         range-tls,put-mtls,range-mtls,put-auth,range-auth,kube-20k,go-put-one,go-put,go-range-l,go-range-s,\
         go-put-1k,go-kube-2k,go-1.38-2k,go-1.38-10k",
    ],
    &["size", "--without-etcd", "--keys=200000", "--many=100000"],
];

/// Released programs are stripped of it anyway, and without it the two builds take less time.
const NO_DEBUG_INFO: &str = "-Cdebuginfo=0";

/// The start of the symbols of the crate `rpc`. Their hashes change with the compiler, and with the
/// version or the features of nearly every crate of the member.
const SYMBOL_PREFIX: &[u8] = b"_ZN3rpc";

/// `cargo xtask pgo`: records the profile of this machine's architecture.
pub(crate) fn command(arguments: &[String]) -> Result<()> {
    if !arguments.is_empty() {
        return Err(format!("unknown arguments {arguments:?}, expected none"));
    }
    let host = Architecture::host()?;
    if let Some(missing) = tools::ensure(&["etcd", "benchmark", "kubetraffic"]).into_values().next()
    {
        return Err(missing);
    }
    let merger = rust_sysroot()?.join("lib/rustlib").join(host.triple()).join("bin/llvm-profdata");
    if !merger.is_file() {
        let mut rustup = Command::new("rustup");
        rustup.current_dir(paths::workspace()).args(["component", "add", "llvm-tools"]);
        steps::step("install llvm-tools", &mut rustup)?;
    }
    let folder = programs::target().join("pgo");
    let counters = folder.join("counters");
    packages::recreate(&counters)?;
    let flags = ["-Cprofile-generate", NO_DEBUG_INFO];
    let member = programs::build_member(host, &flags.map(str::to_owned))?;
    for arguments in TRAINING {
        train(&member, arguments, &folder, &counters.join("%p.profraw"))?;
    }
    let profile = folder.join(format!("quorate.{EXTENSION}"));
    let mut merge = Command::new(merger);
    merge.args(["merge", "-o"]).arg(&profile);
    steps::step("merge the counters", merge.arg(&counters))?;
    packages::recreate(&counters)?;
    println!("{VARIABLE}={}", profile.display());
    Ok(())
}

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
        vec![format!("-Cprofile-use={}", self.0.display()), NO_DEBUG_INFO.to_owned()]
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

/// An instrumented member misses the targets of the benchmark, so only a missing report is an error.
fn train(member: &Path, arguments: &[&str], folder: &Path, counters: &Path) -> Result<()> {
    let mut bench = Command::new(member);
    bench.arg("bench").args(arguments).arg("--dir").arg(folder.join("data"));
    bench.env("QUORATE_TOOLS", paths::tools_dir()).env("LLVM_PROFILE_FILE", counters);
    let output = bench.stderr(Stdio::inherit()).output();
    let output = output.map_err(|error| format!("cannot start {}: {error}", member.display()))?;
    if output.stdout.is_empty() {
        return Err(format!(
            "quorate bench {} ended with {} and no report; its error is above",
            arguments[0], output.status
        ));
    }
    Ok(())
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

fn read(file: &Path) -> Result<Vec<u8>> {
    fs::read(file).map_err(|error| format!("cannot read {}: {error}", file.display()))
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
