//! Builds the released programs of one architecture: `quorate`, `quorate-backup`, and etcd's `etcdctl` and `etcdutl`.
//!
//! Archives, packages and the image with etcd's conventions contain these same files.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::bom::Bom;
use super::crates::Linked;
use super::licenses;
use super::pgo::Profile;
use super::toolchain::{Architecture, Toolchain};
use crate::{Result, install, paths, steps};

/// The cargo features of the released program.
const FEATURES: &str = "opentelemetry";

/// The packages of the programs in Rust. Each is built alone, so that it has only its own features.
const PACKAGES: [&str; 2] = [MEMBER, "quorate-backup"];

pub(crate) const MEMBER: &str = "quorate";

/// The Go module that pins the version of etcd's tools.
const ETCD_MODULE: &str = "tests/tools/etcd";

const ETCD_TOOLS: [&str; 2] = ["go.etcd.io/etcd/etcdctl/v3", "go.etcd.io/etcd/etcdutl/v3"];

/// The built files. Each has the name under which it is installed.
pub(crate) struct Programs {
    /// `quorate` and `quorate-backup`, which need glibc and libgcc, and `etcdctl` and `etcdutl`, which are static.
    pub(crate) executables: [PathBuf; 4],
    pub(crate) boms: Vec<Bom>,
    /// Quorate's licence, those of its libraries, and those of etcd's tools and their modules.
    pub(crate) licenses: Vec<PathBuf>,
}

/// Builds the programs with the cargo profile `release` or `quick`.
pub(crate) fn build(architecture: Architecture, profile: &str) -> Result<Programs> {
    let built = target().join(architecture.triple()).join(profile);
    let folder = built.join("released");
    fs::create_dir_all(&folder)
        .map_err(|error| format!("cannot create {}: {error}", folder.display()))?;
    let tools = ["etcdctl", "etcdutl"];
    let mut programs = Programs {
        executables: [PACKAGES[0], PACKAGES[1], tools[0], tools[1]].map(|name| folder.join(name)),
        boms: Vec::new(),
        licenses: ["LICENSE", "LICENSES-libraries", "LICENSES-etcd"]
            .map(|name| folder.join(name))
            .into(),
    };
    let toolchain = Toolchain::ensure(architecture)?;
    let linked = PACKAGES.map(|name| Linked::read(name, &selection(name), &architecture.triple()));
    let linked = linked.into_iter().collect::<Result<Vec<_>>>()?;
    let texts = [
        licenses::own()?,
        licenses::of_crates(&linked)?,
        licenses::of_go_packages(|| go(architecture), &ETCD_TOOLS)?,
    ];
    for (file, text) in programs.licenses.iter().zip(texts) {
        fs::write(file, text)
            .map_err(|error| format!("cannot write {}: {error}", file.display()))?;
    }
    build_etcd_tools(architecture, &folder)?;
    let pgo = Profile::of(architecture, profile)?;
    // Both programs have the same flags, so that they share their compiled libraries.
    let flags = pgo.as_ref().map_or_else(Vec::new, Profile::rust_flags);
    for (package, linked) in PACKAGES.into_iter().zip(&linked) {
        build_package(package, architecture, profile, &toolchain, &flags)?;
        // Debug information has paths of this machine. Backtraces and profiles need the symbol table.
        let program = folder.join(package);
        let mut strip = Command::new(toolchain.program("strip"));
        strip.args(["--strip-debug", "--remove-section=.note.gnu.build-id", "-o"]);
        steps::output(strip.arg(&program).arg(built.join(package)))?;
        if let Some(pgo) = pgo.as_ref().filter(|_| package == MEMBER) {
            pgo.check_used_by(&program)?;
        }
        toolchain.check_libraries(&program)?;
        check_paths(&program, &toolchain)?;
        programs.boms.push(Bom::of_rust(package, &program, linked)?);
    }
    for tool in tools {
        programs.boms.push(Bom::of_go(tool, &folder.join(tool))?);
    }
    Ok(programs)
}

/// This member, the `quorate-backup` next to it, and etcd's tools of `cargo xtask tools`. They are only
/// for tests, because their licences and bills of materials are unknown.
pub(crate) fn prebuilt(member: &Path) -> Result<Programs> {
    // An image takes the name of a program from its file.
    let link = target().join("prebuilt").join(MEMBER);
    let member = std::path::absolute(member).map_err(|error| format!("--prebuilt: {error}"))?;
    install::link(&member, &link)?;
    let backup = member.with_file_name(PACKAGES[1]);
    let [etcdctl, etcdutl] = ["etcdctl", "etcdutl"].map(|name| paths::tools_dir().join(name));
    let executables = [link, backup, etcdctl, etcdutl];
    Ok(Programs { executables, boms: Vec::new(), licenses: Vec::new() })
}

/// Builds only the member, as for a release but with further flags of the compiler.
pub(super) fn build_member(architecture: Architecture, flags: &[String]) -> Result<PathBuf> {
    build_package(MEMBER, architecture, "release", &Toolchain::ensure(architecture)?, flags)?;
    Ok(target().join(architecture.triple()).join("release").join(MEMBER))
}

/// Cargo's flags that select a package with its released features.
pub(crate) fn selection(package: &str) -> Vec<String> {
    let features = (package == MEMBER).then(|| format!("--features={FEATURES}"));
    [format!("--package={package}")].into_iter().chain(features).collect()
}

/// The version of `etcdctl` and `etcdutl`, such as `3.7.3`.
pub(crate) fn etcd_version() -> Result<String> {
    let mut go = go(Architecture::ALL[0]);
    go.args(["list", "-m", "-f={{.Version}}", ETCD_TOOLS[0]]);
    Ok(steps::output(&mut go)?.trim().replace('v', ""))
}

/// Cargo's target directory.
pub(crate) fn target() -> PathBuf {
    let target = std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into());
    paths::workspace().join(target)
}

/// The directories of this machine, with the names that they have in the program. If several match,
/// the last one applies: the target directory may be inside the workspace.
fn machine_paths(toolchain: &Toolchain) -> Vec<(PathBuf, &'static str)> {
    let cargo_home = std::env::var_os("CARGO_HOME")
        .map(PathBuf::from)
        .or_else(|| std::env::home_dir().map(|home| home.join(".cargo")));
    let mut paths = vec![
        (paths::workspace(), "/quorate"),
        (target(), "/target"),
        (toolchain.home.clone(), "/toolchain"),
    ];
    paths.extend(cargo_home.map(|home| (home, "/cargo")));
    paths
}

fn build_package(
    package: &str,
    architecture: Architecture,
    profile: &str,
    toolchain: &Toolchain,
    more_flags: &[String],
) -> Result<()> {
    let triple = architecture.triple();
    let gcc = toolchain.program("gcc");
    // With --target these flags do not apply to build scripts, so both architectures share them.
    let mut flags = vec![format!("-Clinker={}", gcc.display())];
    for (from, to) in machine_paths(toolchain) {
        flags.push(format!("--remap-path-prefix={}={to}", from.display()));
    }
    flags.extend_from_slice(more_flags);
    let mut cargo = steps::cargo(&["build", "--bin", package]);
    cargo
        .args(selection(package))
        .args(["--profile", profile])
        .args(["--target", &triple])
        .env("CARGO_ENCODED_RUSTFLAGS", flags.join("\u{1f}"))
        // For the C and assembly code of ring.
        .env(format!("CC_{}", triple.replace('-', "_")), gcc)
        .env(format!("AR_{}", triple.replace('-', "_")), toolchain.program("ar"));
    let name = format!("build {package} for {}", architecture.name);
    steps::step(&name, &mut cargo)
}

fn go(architecture: Architecture) -> Command {
    let mut go = Command::new("go");
    go.current_dir(paths::workspace().join(ETCD_MODULE))
        .env("CGO_ENABLED", "0")
        .env("GOOS", "linux")
        .env("GOARCH", architecture.name)
        .env("GOGC", "400");
    go
}

fn build_etcd_tools(architecture: Architecture, folder: &Path) -> Result<()> {
    let mut go = go(architecture);
    // The compiler's flags are those of `tools`, so that both use the same entries of Go's cache.
    go.args(["build", "-mod=readonly", "-trimpath", "-buildvcs=false"])
        .args(["-gcflags=all=-dwarf=false", "-ldflags=-s -w", "-o"])
        .arg(folder)
        .args(ETCD_TOOLS);
    let name = format!("build etcdctl and etcdutl for {}", architecture.name);
    steps::step(&name, &mut go)
}

/// Returns an error if the program contains a path of this machine, because then its checksum would
/// depend on where it was built.
fn check_paths(program: &Path, toolchain: &Toolchain) -> Result<()> {
    let bytes =
        fs::read(program).map_err(|error| format!("cannot read {}: {error}", program.display()))?;
    let text = String::from_utf8_lossy(&bytes);
    for (path, _) in machine_paths(toolchain) {
        if text.contains(&format!("{}/", path.display())) {
            return Err(format!("{} contains the path {}", program.display(), path.display()));
        }
    }
    Ok(())
}
