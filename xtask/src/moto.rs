//! moto, which stands in for IAM, STS and S3 of AWS in the test of a workload identity.
//!
//! pip installs it into a virtual environment in the cache. `target/tools/moto` links to this
//! directory.

use crate::{Result, install, paths, tools};

/// The name in `cargo xtask tools`.
pub(crate) const NAME: &str = "moto";

/// Installs the pinned versions if necessary.
pub(crate) fn ensure() -> Result<()> {
    tools::link(&install::python(NAME)?, &paths::tools_dir().join(NAME))
}
