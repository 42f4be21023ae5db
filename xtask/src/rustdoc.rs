//! The `cargo doc` command of `check`: all crates with their private items, without warnings.

use std::process::Command;

use serde_json::Value;

use crate::{Result, steps};

/// No crate is published and private items are always documented, so links to them work.
const FLAGS: &str = "-D warnings -A rustdoc::private_intra_doc_links";

/// The command that documents the libraries and programs of the workspace.
pub(crate) fn command() -> Result<Command> {
    Ok(command_for(&steps::packages()?))
}

fn command_for(metadata: &Value) -> Command {
    let mut cargo = steps::cargo(&["doc", "--workspace", "--no-deps", "--keep-going"]);
    cargo.arg("--document-private-items").env("RUSTDOCFLAGS", FLAGS);
    // With `--examples`, cargo enables the features of dev-dependencies, as it does for `clippy
    // --all-targets`. Other features would make it check the third-party crates again.
    cargo.args(["--lib", "--examples"]);
    // `--bins` would ignore `doc = false`, which a program with the name of its library has.
    let packages = metadata["packages"].as_array().into_iter().flatten();
    let programs = packages
        .filter_map(|package| package["targets"].as_array())
        .flatten()
        .filter(|target| target["kind"][0] == "bin" && target["doc"] == true)
        .filter_map(|target| target["name"].as_str());
    cargo.args(programs.map(|name| format!("--bin={name}")));
    cargo
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_are_errors_and_undocumented_programs_are_left_out() {
        let metadata = serde_json::json!({"packages": [{"targets": [
            {"kind": ["lib"], "name": "a", "doc": true},
            {"kind": ["bin"], "name": "a", "doc": false},
            {"kind": ["bin"], "name": "b", "doc": true},
        ]}]});
        let command = command_for(&metadata);
        assert!(steps::command_line(&command).ends_with(" --lib --examples --bin=b"));
        let flags = command.get_envs().find(|(name, _)| *name == "RUSTDOCFLAGS");
        let flags = flags.and_then(|(_, value)| value?.to_str());
        assert!(flags.is_some_and(|flags| flags.contains("-D warnings")));
    }
}
