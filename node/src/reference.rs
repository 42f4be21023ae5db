//! The hidden command `quorate reference TOPIC`, from which xtask writes the pages of
//! `docs/reference/`. Its output is no interface for users.

mod flags;
mod limits;

use anyhow::{Result, bail};

/// The output for the arguments after `reference`.
pub(crate) fn text(arguments: &[String]) -> Result<String> {
    Ok(match arguments.join(" ").as_str() {
        "flags" => flags::text(),
        "limits" => limits::text(),
        "metrics" => rpc::metrics_reference(),
        topic => bail!("the reference has no topic {topic:?}"),
    })
}
