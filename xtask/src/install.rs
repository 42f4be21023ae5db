//! Installs programs from Debian's and Python's packages into the user's cache, without root.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::{Result, paths, steps};

/// Downloads and unpacks the package `$0` in the current directory. The package lists of the system
/// may be missing or old, and only root may update them, so apt gets its own.
const UNPACK: &str = r#"
mkdir -p lists/partial
set -- -qq -o Dir::State::Lists="$PWD/lists" -o Dir::Cache="$PWD/lists" -o APT::Sandbox::User="$(id -un)"
# A source that cannot be reached need not be the one with the package.
apt-get "$@" update || true
apt-get "$@" download "$0"
dpkg-deb --extract "$0"_*.deb package
"package/usr/bin/$0" --version > /dev/null
"#;

/// The copy of the requirements marks a complete installation.
const PIP_INSTALL: &str = r#"
python3 -m venv --clear "$1"
"$1/bin/pip" install --quiet --disable-pip-version-check --no-compile --requirement "$2"
cp "$2" "$1/"
"#;

/// Returns the program on `PATH`, or else the one from Debian's package of the same name. The package
/// is only unpacked, which starts no service as an installation would.
pub(crate) fn debian(name: &str) -> Result<PathBuf> {
    let links = paths::tools_dir();
    let path = std::env::var_os("PATH").unwrap_or_default();
    let others = std::env::split_paths(&path).filter(|dir| *dir != links);
    match others.map(|dir| dir.join(name)).find(|file| file.is_file()) {
        Some(installed) => Ok(installed),
        None => unpacked(name).map_err(|error| {
            format!("{error}; without apt-get, install {name} so that it is on PATH")
        }),
    }
}

/// Returns a virtual environment with the versions that `tests/tools/NAME/requirements.txt` pins.
pub(crate) fn python(name: &str) -> Result<PathBuf> {
    let requirements = paths::workspace().join(format!("tests/tools/{name}/requirements.txt"));
    let home = paths::cache()?.join("tools").join(name);
    if fs::read(home.join("requirements.txt")).ok() != fs::read(&requirements).ok() {
        let mut shell = Command::new("sh");
        shell
            .args(["-euc", PIP_INSTALL, name])
            .args([&home, &requirements]);
        steps::step(&format!("install {name}"), &mut shell).map_err(|error| {
            format!("{error}; install Python 3.11 or newer: apt-get install python3-venv")
        })?;
    }
    Ok(home)
}

fn unpacked(name: &str) -> Result<PathBuf> {
    let program = paths::cache()?.join("tools").join(name);
    if program.is_file() {
        return Ok(program);
    }
    let unfinished = program.with_extension(format!("unfinished-{}", std::process::id()));
    fs::create_dir_all(&unfinished)
        .map_err(|error| format!("cannot create {}: {error}", unfinished.display()))?;
    let mut shell = Command::new("sh");
    shell.args(["-euc", UNPACK, name]).current_dir(&unfinished);
    let done = steps::step(&format!("unpack {name}"), &mut shell).and_then(|()| {
        fs::rename(unfinished.join("package/usr/bin").join(name), &program)
            .map_err(|error| format!("cannot create {}: {error}", program.display()))
    });
    // What remains only takes space.
    let _ = fs::remove_dir_all(&unfinished);
    done.map(|()| program)
}
