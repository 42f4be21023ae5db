//! The C toolchains that link the released programs against an old glibc.
//!
//! A program runs with the glibc that it was linked against, and with every later one. Static
//! linking would lose the name services of the machine, and musl has a slower `malloc`. The
//! toolchains are conda-forge's gcc with the glibc of RHEL 8; micromamba installs them into the
//! user's cache.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Result, paths, steps};

/// The oldest glibc on which the released programs run.
pub(crate) const GLIBC: &str = "2.28";

/// `$0` is the directory, the other arguments are the packages. conda-forge's gcc would write its
/// own directory into each program as a search path for libraries.
const INSTALL: &str = r#"
rm -rf "$0"
micromamba create --quiet --yes --override-channels --channel conda-forge --prefix "$0" "$@"
sed -i 's/-rpath [^ }]*//g' "$0"/lib/gcc/*/*/specs
touch "$0/complete"
"#;

/// A processor architecture of the release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Architecture {
    /// The name in Go, Debian and OCI.
    pub(crate) name: &'static str,
    /// The name in Rust, gcc and RPM.
    pub(crate) machine: &'static str,
    /// The name of the platform in conda-forge.
    conda: &'static str,
    /// The newest gcc that conda-forge has for it.
    gcc: &'static str,
}

impl Architecture {
    pub(crate) const ALL: [Architecture; 2] = [
        Architecture { name: "amd64", machine: "x86_64", conda: "linux-64", gcc: "16" },
        Architecture { name: "arm64", machine: "aarch64", conda: "linux-aarch64", gcc: "15" },
    ];

    /// The architecture with this name, `amd64` or `arm64`.
    pub(crate) fn named(name: &str) -> Result<Architecture> {
        let found = Self::ALL.into_iter().find(|known| known.name == name);
        found.ok_or_else(|| format!("unknown architecture {name:?}, expected amd64 or arm64"))
    }

    /// The architecture of this machine.
    pub(crate) fn host() -> Result<Architecture> {
        let machine = std::env::consts::ARCH;
        let found = Self::ALL.into_iter().find(|known| known.machine == machine);
        found.ok_or_else(|| format!("cannot build on {machine}, expected x86_64 or aarch64"))
    }

    /// Rust's name of the target.
    pub(crate) fn triple(self) -> String {
        format!("{}-unknown-linux-gnu", self.machine)
    }
}

/// An installed toolchain.
pub(crate) struct Toolchain {
    pub(crate) home: PathBuf,
    architecture: Architecture,
}

impl Toolchain {
    /// Installs the toolchain and Rust's standard library for the architecture, if necessary.
    pub(crate) fn ensure(architecture: Architecture) -> Result<Toolchain> {
        let gcc = architecture.gcc;
        let name = format!("gcc-{gcc}-glibc-{GLIBC}-{}", architecture.name);
        let home = paths::cache()?.join("tools").join(&name);
        if !home.join("complete").is_file() {
            let mut shell = Command::new("sh");
            shell.args(["-euc", INSTALL]).arg(&home).args([
                format!("gcc_impl_{}={gcc}", architecture.conda),
                format!("sysroot_{}={GLIBC}", architecture.conda),
            ]);
            steps::step(&format!("install {name}"), &mut shell).map_err(|error| {
                format!("{error}; this step needs micromamba on PATH: https://mamba.readthedocs.io")
            })?;
        }
        let triple = architecture.triple();
        if !rust_sysroot()?.join("lib/rustlib").join(&triple).is_dir() {
            let mut rustup = Command::new("rustup");
            rustup.current_dir(paths::workspace()).args(["target", "add", &triple]);
            steps::step(&format!("install Rust for {triple}"), &mut rustup)?;
        }
        Ok(Toolchain { home, architecture })
    }

    /// The path of a program of the toolchain, such as `gcc` or `strip`.
    pub(crate) fn program(&self, name: &str) -> PathBuf {
        let machine = self.architecture.machine;
        self.home.join(format!("bin/{machine}-conda-linux-gnu-{name}"))
    }

    /// Returns an error unless the program starts on a machine with only glibc [`GLIBC`] and libgcc.
    pub(crate) fn check_libraries(&self, program: &Path) -> Result<()> {
        let mut readelf = Command::new(self.program("readelf"));
        readelf.env("LC_ALL", "C").args(["--dynamic", "--version-info", "--wide"]);
        match unportable(&steps::output(readelf.arg(program))?) {
            None => Ok(()),
            Some(line) => Err(format!(
                "{} must need only glibc {GLIBC} and libgcc, but has: {line}",
                program.display()
            )),
        }
    }
}

/// The directory of the Rust toolchain.
pub(super) fn rust_sysroot() -> Result<PathBuf> {
    let mut rustc = Command::new("rustc");
    rustc.current_dir(paths::workspace()).args(["--print", "sysroot"]);
    Ok(steps::output(&mut rustc)?.trim().into())
}

/// The first line of readelf's output with a search path, another library or a newer symbol.
fn unportable(readelf: &str) -> Option<&str> {
    const LIBRARIES: [&str; 7] =
        ["[libc.", "[libm.", "[libdl.", "[librt.", "[libpthread.", "[ld-linux", "[libgcc_s."];
    // A name without a number, such as GLIBC_ABI_DT_RELR, is newer than every number.
    let numbers = |version: &str| -> Vec<u32> {
        let parts = version.split('.');
        parts.map(|part| part.parse().unwrap_or(u32::MAX)).collect()
    };
    readelf.lines().map(str::trim).find(|line| {
        let version = line.split_once("Name: GLIBC_").and_then(|(_, rest)| rest.split(' ').next());
        line.contains("PATH)")
            || line.contains("(NEEDED)") && !LIBRARIES.iter().any(|name| line.contains(name))
            || version.is_some_and(|version| numbers(version) > numbers(GLIBC))
    })
}

#[cfg(test)]
mod tests {
    use super::unportable;

    #[test]
    fn newer_symbols_other_libraries_and_search_paths_are_found() {
        let portable = "0x01 (NEEDED)  Shared library: [libc.so.6]\n\
            0x0090:   Name: GLIBC_2.28  Flags: none  Version: 13\n\
            0x00d0:   Name: GLIBC_2.3.4  Flags: none  Version: 6\n";
        assert_eq!(unportable(portable), None);
        for line in [
            "0x0090:   Name: GLIBC_2.29  Flags: none  Version: 13",
            "0x0090:   Name: GLIBC_ABI_DT_RELR  Flags: none  Version: 13",
            "0x01 (NEEDED)  Shared library: [libcrypto.so.3]",
            "0x0f (RPATH)  Library rpath: [/opt/lib]",
            "0x1d (RUNPATH)  Library runpath: [/opt/lib]",
        ] {
            assert_eq!(unportable(&format!("{portable}{line}\n")), Some(line));
        }
    }
}
