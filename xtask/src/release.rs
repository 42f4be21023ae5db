//! `release`: builds the archives and packages for amd64 and arm64.
//!
//! ```text
//! target/dist/quorate-v0.1.0-linux-amd64.tar.gz   laid out like etcd's archive
//! target/dist/quorate_0.1.0_amd64.deb             replaces etcd-server and etcd-client
//! target/dist/quorate-0.1.0-1.x86_64.rpm          replaces etcd
//! target/dist/quorate-v0.1.0-linux-amd64.PROGRAM.cdx.json   a bill of materials
//! target/dist/quorate-v0.1.0-linux-amd64.profdata   the profile of `pgo`, if one was used
//! target/dist/SHA256SUMS, SHA256SUMS.asc
//! ```
//!
//! `toolchain` installs the linkers, `programs` builds, `licenses` and `bom` describe the `crates`
//! in each program, `help` generates the shell completions and the manual pages, `packages` packs,
//! and `checksums` signs. `make test-release` checks the results (`tests/release`).

pub(crate) mod authorities;
pub(crate) mod bom;
pub(crate) mod checksums;
pub(crate) mod crates;
mod help;
mod licenses;
mod packages;
pub(crate) mod pgo;
pub(crate) mod programs;
pub(crate) mod toolchain;
pub(crate) mod training;

use self::help::Help;
use self::packages::Packer;
use self::pgo::Profile;
use self::toolchain::{Architecture, Toolchain};
use crate::{Result, git};

/// `cargo xtask release [--quick] [ARCHITECTURE..]`: builds the files of the named architectures, or
/// of both. With `--quick`, the programs are built like that of `make run`.
pub(crate) fn command(arguments: &[String]) -> Result<()> {
    let quick = arguments.iter().any(|argument| argument == "--quick");
    let profile = if quick { "quick" } else { "release" };
    let names = arguments.iter().filter(|argument| *argument != "--quick");
    let mut architectures =
        names.map(|name| Architecture::named(name)).collect::<Result<Vec<_>>>()?;
    if architectures.is_empty() {
        architectures.extend(Architecture::ALL);
    }
    // Everything that may be missing comes before the first long build.
    packages::check_packers()?;
    checksums::check_key()?;
    let host = Architecture::host()?;
    for architecture in architectures.iter().chain([&host]) {
        Toolchain::ensure(*architecture)?;
    }
    let version = version();
    let etcd_version = programs::etcd_version()?;
    let time_s = commit_time_s()?;
    let output = programs::target().join("dist");
    let pgo = Profile::of(host, profile)?.filter(|_| architectures.contains(&host));
    if pgo.as_ref().is_some_and(|pgo| pgo.is_in(&output)) {
        return Err(format!(
            "QUORATE_PGO names a file in {}, which a release clears; copy the file to another directory",
            output.display()
        ));
    }
    packages::recreate(&output)?;
    if let Some(pgo) = pgo {
        pgo.copy_to(&output.join(format!(
            "quorate-v{version}-linux-{}.{}",
            host.name,
            pgo::EXTENSION
        )))?;
    }
    // A cross-built program does not run here, and the help is the same on every architecture.
    let host_profile = if architectures.contains(&host) { profile } else { "quick" };
    let of_host = programs::build(host, host_profile)?;
    let generated = programs::target().join("packing/help");
    packages::recreate(&generated)?;
    let help = Help::generate(&of_host.executables[0], &generated)?;
    for architecture in architectures {
        let programs =
            if architecture == host { &of_host } else { &programs::build(architecture, profile)? };
        let packer = Packer {
            programs,
            help: &help,
            architecture,
            version: &version,
            etcd_version: &etcd_version,
            time_s: &time_s,
            output: &output,
        };
        packer.archive()?;
        packer.deb()?;
        packer.rpm()?;
        packer.boms()?;
    }
    checksums::write(&output, &[".tar.gz", ".deb", ".rpm", bom::EXTENSION, pgo::EXTENSION])?;
    println!("release: {}", output.display());
    Ok(())
}

/// The version of the programs: `QUORATE_VERSION`, or that of the workspace.
pub(crate) fn version() -> String {
    std::env::var("QUORATE_VERSION").unwrap_or_else(|_| env!("CARGO_PKG_VERSION").to_owned())
}

/// `SOURCE_DATE_EPOCH`, or the time of the commit.
fn commit_time_s() -> Result<String> {
    std::env::var("SOURCE_DATE_EPOCH").or_else(|_| {
        let time_s = git::output(&["log", "-1", "--format=%ct"])
            .map_err(|error| format!("{error}; without git, set SOURCE_DATE_EPOCH"))?;
        Ok(time_s.trim().to_owned())
    })
}
