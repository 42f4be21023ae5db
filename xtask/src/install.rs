//! Installs packages of Debian, conda-forge, Python, Java and Node into the user's cache, without root.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Result, paths, steps};

/// Defines `apt` for the next two scripts. The package lists of the system may be missing or old, and
/// only root may update them, so apt gets its own.
const APT: &str = r#"
mkdir -p lists/partial cache/archives/partial
apt() {
    apt-get -qq -o Dir::State::Lists="$PWD/lists" -o Dir::Cache="$PWD/cache" \
        -o APT::Sandbox::User="$(id -un)" -o Debug::NoLocking=true "$@"
}
# A source that cannot be reached need not be the one with the package.
apt update || true
"#;

/// Makes `result` the program of the package `$1`.
const UNPACK_PROGRAM: &str = r#"
apt download "$1"
dpkg-deb --extract "$1"_*.deb package
"package/usr/bin/$1" --version > /dev/null
mv "package/usr/bin/$1" result
"#;

/// Makes `result` a directory with the packages `$@`, and their dependencies that the machine lacks.
const UNPACK_ROOT: &str = r#"
apt install --download-only --reinstall --no-install-recommends "$@"
for file in cache/archives/*.deb; do dpkg-deb --extract "$file" result; done
"#;

pub(crate) const PIP_INSTALL: &str = r#"
python3 -m venv --clear "$1"
"$1/bin/pip" install --quiet --disable-pip-version-check --no-compile --requirement "$2/requirements.txt"
"#;

const MAVEN_COPY: &str = r#"
rm -rf "$1/jars"
mvn --batch-mode --quiet --file "$2/pom.xml" dependency:copy-dependencies -DoutputDirectory="$1/jars"
"#;

const NPM_INSTALL: &str = r#"
mkdir -p "$1"
cp "$2/package.json" "$2/package-lock.json" "$1"
cd "$1"
# This copy would mark the installation as complete.
trap 'rm package-lock.json' EXIT
npm ci --silent --ignore-scripts --no-audit --no-fund
"#;

const CONDA_CREATE: &str = r#"
rm -rf "$1"
micromamba create --quiet --yes --override-channels --channel conda-forge --prefix "$1" --file "$2/packages.txt"
"#;

/// Returns the program on `PATH`, or else the one from Debian's package of the same name. The package
/// is only unpacked, which starts no service as an installation would.
pub(crate) fn debian(name: &str) -> Result<PathBuf> {
    on_path(name).map_or_else(|| unpacked(name, UNPACK_PROGRAM, &[name], name), Ok)
}

/// Returns a directory into which Debian's `packages` are unpacked, for a `program` that needs more
/// than its own file.
pub(crate) fn debian_root(name: &str, packages: &[&str], program: &str) -> Result<PathBuf> {
    unpacked(name, UNPACK_ROOT, packages, program)
}

/// Returns a virtual environment with the versions that `tests/tools/NAME/requirements.txt` pins.
pub(crate) fn python(name: &str) -> Result<PathBuf> {
    pinned(name, &["requirements.txt"], PIP_INSTALL, |_| Ok(()))
        .map_err(|error| format!("{error}; install Python 3.15 or newer, with its module venv"))
}

/// Returns a directory whose `jars` has the dependencies of `tests/tools/NAME/pom.xml`.
pub(crate) fn maven(name: &str) -> Result<PathBuf> {
    pinned(name, &["pom.xml"], MAVEN_COPY, |_| Ok(()))
        .map_err(|error| format!("{error}; install Maven 3.10 and a JDK 25, or newer ones"))
}

/// Returns a directory whose `node_modules` has the packages of `tests/tools/NAME/package-lock.json`.
pub(crate) fn npm(name: &str) -> Result<PathBuf> {
    pinned(name, &["package-lock.json"], NPM_INSTALL, |_| Ok(()))
        .map_err(|error| format!("{error}; install Node.js 26 or newer, with npm"))
}

/// Returns an environment with the packages of conda-forge that `tests/tools/NAME/packages.txt` pins.
pub(crate) fn conda(name: &str) -> Result<PathBuf> {
    pinned(name, &["packages.txt"], CONDA_CREATE, |_| Ok(())).map_err(|error| {
        format!("{error}; this step needs micromamba on PATH: https://mamba.readthedocs.io")
    })
}

/// Returns the directory of the cache that `script` has filled, and runs it again if one of the
/// `sources` in `tests/tools/NAME` has changed. The script receives both directories as `$1` and `$2`.
pub(crate) fn pinned(
    name: &str,
    sources: &[&str],
    script: &str,
    prepare: impl FnOnce(&mut Command) -> Result<()>,
) -> Result<PathBuf> {
    let folder = paths::workspace().join("tests/tools").join(name);
    let home = paths::cache()?.join("tools").join(name);
    let mut contents = Vec::new();
    for source in sources.iter().map(|source| folder.join(source)) {
        contents.extend(fs::read(&source).map_err(|error| cannot("read", &source, &error))?);
    }
    // The copy of the sources marks a complete installation.
    let mark = home.join(sources[0]);
    if fs::read(&mark).is_ok_and(|installed| installed == contents) {
        return Ok(home);
    }
    let _ = fs::remove_file(&mark);
    let mut shell = Command::new("sh");
    shell.args(["-euc", script, name]).args([&home, &folder]);
    prepare(&mut shell)?;
    steps::step(&format!("install {name}"), &mut shell)?;
    fs::write(&mark, contents).map_err(|error| cannot("write", &mark, &error))?;
    Ok(home)
}

/// Finds a program on `PATH`, outside of `target/tools`.
pub(crate) fn on_path(name: &str) -> Option<PathBuf> {
    let links = paths::tools_dir();
    let path = std::env::var_os("PATH").unwrap_or_default();
    let others = std::env::split_paths(&path).filter(|dir| *dir != links);
    others.map(|dir| dir.join(name)).find(|file| file.is_file())
}

/// Makes `at` a link to `file`. The new link is created under another name and renamed, so that
/// tests that run concurrently always find a link.
pub(crate) fn link(file: &Path, at: &Path) -> Result<()> {
    if let Some(dir) = at.parent() {
        fs::create_dir_all(dir)
            .map_err(|error| format!("cannot create {}: {error}", dir.display()))?;
    }
    if fs::read_link(at).is_ok_and(|target| target == file) {
        return Ok(());
    }
    let new = at.with_extension(format!("new-{}", std::process::id()));
    match fs::remove_file(&new) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            return Err(format!("cannot remove {}: {error}", new.display()));
        }
        _ => {}
    }
    symlink(file, &new)
        .and_then(|()| fs::rename(&new, at))
        .map_err(|error| format!("cannot link {} to {}: {error}", at.display(), file.display()))
}

fn unpacked(name: &str, script: &str, packages: &[&str], program: &str) -> Result<PathBuf> {
    let result = paths::cache()?.join("tools").join(name);
    if result.exists() {
        return Ok(result);
    }
    let unfinished = result.with_extension(format!("unfinished-{}", std::process::id()));
    fs::create_dir_all(&unfinished).map_err(|error| cannot("create", &unfinished, &error))?;
    let mut shell = Command::new("sh");
    shell.args(["-euc", &format!("{APT}{script}"), name]).args(packages).current_dir(&unfinished);
    let done = steps::step(&format!("unpack {name}"), &mut shell).and_then(|()| {
        fs::rename(unfinished.join("result"), &result)
            .map_err(|error| cannot("create", &result, &error))
    });
    // What remains only takes space.
    let _ = fs::remove_dir_all(&unfinished);
    done.map(|()| result).map_err(|error| {
        format!("{error}; without apt-get, install {program} so that it is on PATH")
    })
}

fn cannot(action: &str, path: &Path, error: &std::io::Error) -> String {
    format!("cannot {action} {}: {error}", path.display())
}
