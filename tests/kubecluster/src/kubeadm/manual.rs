//! The blocks of code in the manual, with the test's registry in them.

use anyhow::{Context as _, Result};

use crate::process::workspace;
use crate::show::REGISTRY;

/// The block of docs/machines/kubeadm.md after the comment `<!-- step: NAME -->`.
pub(super) fn step(name: &str) -> Result<String> {
    block("kubeadm.md", &format!("<!-- step: {name} -->"))
}

/// The first block after this line of a page in docs/machines.
pub(super) fn block(page: &str, line: &str) -> Result<String> {
    let text = std::fs::read_to_string(workspace().join("docs/machines").join(page))?;
    let (_, rest) =
        text.split_once(&format!("\n{line}\n")).with_context(|| format!("{page} has no {line}"))?;
    let fenced = rest.split("```").nth(1).and_then(|fenced| fenced.split_once('\n'));
    let (_language, code) = fenced.with_context(|| format!("{page} has no block after {line}"))?;
    Ok(code.replace("REGISTRY", REGISTRY))
}
