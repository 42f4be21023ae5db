//! The other names in the code of the manual: conditions, reasons, causes, routes, annotations,
//! variables, keys of JSON, and flags outside of a command line.
//!
//! No program lists them all, and the manual also shows names of Kubernetes and of other tools. So a
//! name counts as ours while the source has it. That finds a name that is renamed or deleted
//! everywhere; what it means is left to the tests of its feature.

use super::{Files, Names, code, current, released};

const SOURCE: [&str; 13] = [
    "node",
    "operator",
    "charts",
    "images",
    "packaging",
    ":!*.md",
    ":!*/testdata/*",
    ":!*/tests/*",
    ":!*/tests.rs",
    ":!*/fixtures.rs",
    ":!*/fuzz.rs",
    ":!*/Cargo.toml",
    // It measures etcd too, and the names of its commands are in the help.
    ":!node/tools/bench",
];

/// Those of the release, and those of today.
pub(super) fn names(manual: &Files) -> (Names, Names) {
    let shown: Names = code(manual).iter().flat_map(|code| words(code)).collect();
    let ours = of_source(&released(&SOURCE));
    (&shown & &ours, of_source(&current(&SOURCE)))
}

fn of_source(files: &Files) -> Names {
    let code = files.values().flat_map(|text| text.split("#[cfg(test)]\nmod tests {").next());
    let lines = code.flat_map(str::lines).filter(|line| !line.trim_start().starts_with("//"));
    lines.flat_map(words).collect()
}

/// The names of several parts; a single word is in any source. A flag is written like its field.
fn words(text: &str) -> impl Iterator<Item = String> {
    let is_separator = |letter: char| !letter.is_ascii_alphanumeric() && !"-_".contains(letter);
    let has_hump = |word: &str| {
        word.as_bytes()
            .windows(2)
            .any(|two| two[0].is_ascii_lowercase() && two[1].is_ascii_uppercase())
    };
    text.split(is_separator)
        // The start of a pattern, such as `--grpc-keepalive-*`, is no name.
        .filter(|word| !word.ends_with(['-', '_']))
        .map(|word| word.trim_matches(['-', '_']).replace('-', "_"))
        .filter(|word| word.starts_with(|first: char| first.is_ascii_alphabetic()))
        .filter(move |word| word.contains('_') || has_hump(word))
}

#[test]
fn a_name_in_a_comment_or_a_test_does_not_exist() {
    let text = "// InComment\nlet a = (\"--a-flag\", Reason::DiskFull, 1_000);\n\
                #[cfg(test)]\nmod tests {\nInTest\n}\n";
    let names = of_source(&[("a.rs".to_owned(), text.to_owned())].into());
    assert_eq!(Vec::from_iter(names), ["DiskFull", "a_flag"]);
}
