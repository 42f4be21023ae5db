//! Checks that pure crates reach no runtime, socket, file or clock.

use std::collections::BTreeSet;

use super::files::sources;
use super::graph::{Graph, PLATFORM};
use crate::edges::CRATES;
use crate::{Result, steps};

/// Dependencies, direct or indirect, that a pure crate must not have: async runtimes, sockets, and
/// crates that need them.
const IMPURE_CRATES: &[&str] =
    &["async-std", "h2", "hyper", "hyper-util", "mio", "smol", "socket2", "tokio", "tonic"];

/// Text that must not occur in the code of a pure crate: files, sockets, clocks, threads.
const IMPURE_WORDS: &[&str] =
    &["std::fs", "std::net", "std::process", "Instant::now", "SystemTime", "thread::spawn"];

/// Pure crates have no dependency in [`IMPURE_CRATES`], and their code contains none of
/// [`IMPURE_WORDS`].
pub(super) fn pure_crates(graph: &Graph) -> Result<Vec<String>> {
    let mut problems = Vec::new();
    for krate in CRATES.iter().filter(|krate| krate.pure && graph.edges.contains_key(krate.name)) {
        // `cargo tree -p` uses only the features that this crate enables; the metadata has those of
        // the whole workspace.
        let arguments = [
            "tree", "-p", krate.name, "-e", "normal", "--prefix", "none", "--format", "{p}",
            "--target", PLATFORM,
        ];
        let tree = steps::output(&mut steps::cargo(&arguments))?;
        let reached: BTreeSet<&str> =
            tree.lines().filter_map(|line| line.split_whitespace().next()).collect();
        for impure in IMPURE_CRATES.iter().filter(|name| reached.contains(**name)) {
            problems.push(format!(
                "the pure crate {} depends on {impure}; see `cargo tree -p {0} -i {impure} -e normal`",
                krate.name
            ));
        }
    }
    for package in graph.packages.iter().filter(|package| package.source.is_none()) {
        if CRATES.iter().any(|krate| krate.pure && krate.name == package.name) {
            problems.extend(impure_words(&package.folder)?);
        }
    }
    Ok(problems)
}

fn impure_words(folder: &str) -> Result<Vec<String>> {
    let mut problems = Vec::new();
    for (file, text) in sources(&format!("{folder}/src/*.rs"))? {
        for (line, word) in impure_lines(&text) {
            problems.push(format!(
                "{file}:{line}: {word} in a pure crate; pass the value as an argument"
            ));
        }
    }
    Ok(problems)
}

/// The lines with one of [`IMPURE_WORDS`], except for comments and the tests at the end of the
/// file.
fn impure_lines(text: &str) -> Vec<(usize, &'static str)> {
    let code = text.lines().take_while(|line| !line.starts_with("#[cfg(test)]"));
    code.enumerate()
        .filter(|(_, line)| !line.trim_start().starts_with("//"))
        .flat_map(|(at, line)| {
            IMPURE_WORDS
                .iter()
                .filter(|word| line.contains(**word))
                .map(move |word| (at + 1, *word))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn impure_words_are_found_in_code_but_not_in_comments_and_tests() {
        let text = "use std::fs;\n// std::net in a comment\nlet now = Instant::now();\n#[cfg(test)]\nmod tests { use std::fs; }\n";
        assert_eq!(impure_lines(text), [(1, "std::fs"), (3, "Instant::now")]);
    }
}
