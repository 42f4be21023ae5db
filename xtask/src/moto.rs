//! moto, which stands in for IAM, STS and S3 of AWS in the test of a workload identity.
//!
//! pip installs it into a virtual environment in the cache. `target/tools/moto` links to this
//! directory.

use std::fs;
use std::process::Command;

use crate::{Result, paths, steps, tools};

/// The name in `cargo xtask tools`.
pub(crate) const NAME: &str = "moto";

/// The copy of the requirements marks a complete installation.
const INSTALL: &str = r#"
python3 -m venv --clear "$1"
"$1/bin/pip" install --quiet --disable-pip-version-check --no-compile --requirement "$2"
cp "$2" "$1/"
"#;

/// Installs the pinned versions if necessary.
pub(crate) fn ensure() -> Result<()> {
    let requirements = paths::workspace().join("tests/tools/moto/requirements.txt");
    let home = paths::cache()?.join("tools").join(NAME);
    if fs::read(home.join("requirements.txt")).ok() != fs::read(&requirements).ok() {
        let mut shell = Command::new("sh");
        shell
            .args(["-euc", INSTALL, NAME])
            .args([&home, &requirements]);
        steps::step("install moto", &mut shell).map_err(|error| {
            format!("{error}; install Python 3.11 or newer: apt-get install python3-venv")
        })?;
    }
    tools::link(&home, &paths::tools_dir().join(NAME))
}
