//! Prometheus, for the tests of the alerts and the dashboard.
//!
//! A build from its source takes minutes, so it comes from `PATH` or from Debian's package.

use crate::{Result, install, paths, tools};

/// The name in `cargo xtask tools`.
pub(crate) const NAME: &str = "prometheus";

/// Links the program in `target/tools`.
pub(crate) fn ensure() -> Result<()> {
    tools::link(&install::debian(NAME)?, &paths::tools_dir().join(NAME))
}
