//! The commands of a program, as its help lists them.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

/// The help of each command by its words, such as `migrate check`; the program itself has none.
pub fn commands(program: &Path) -> BTreeMap<String, String> {
    let mut helps = BTreeMap::new();
    let mut unread = vec![String::new()];
    while let Some(command) = unread.pop() {
        if helps.contains_key(&command) {
            continue;
        }
        let mut run = Command::new(program);
        run.env_clear().args(command.split_whitespace()).arg("--help");
        let output = run.output().expect("the program starts");
        assert!(output.status.success(), "{run:?}: {output:?}");
        let help = String::from_utf8_lossy(&output.stdout).into_owned();
        unread.extend(listed(&help).map(|word| format!("{command} {word}").trim().to_owned()));
        helps.insert(command, help);
    }
    helps
}

/// The first word of each entry in the list of commands.
fn listed(help: &str) -> impl Iterator<Item = &str> {
    let list = help.lines().skip_while(|line| !matches!(*line, "Commands:" | "Cases:")).skip(1);
    // A description that continues is indented further.
    list.map_while(|line| line.strip_prefix("  "))
        .filter_map(|entry| entry.split(' ').next())
        .filter(|word| !word.is_empty() && *word != "help")
}
