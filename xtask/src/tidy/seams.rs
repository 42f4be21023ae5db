//! Checks that the member learns about the world only through system calls, which the simulation
//! replaces. It ends a member that makes an unknown call, but cannot notice an instruction that reads
//! the processor's clock or its random numbers.

use super::files::sources;
use super::graph::PLATFORM;
use crate::{Result, steps};

/// Text that must not occur in the code of the member.
const WORDS: &[&str] = &["asm!", "_rdtsc", "_rdrand", "_rdseed"];

/// Libraries that use such instructions, or whose I/O needs no system calls.
const CRATES: &[&str] =
    &["coarsetime", "fastant", "io-uring", "minstant", "quanta", "rdrand", "tokio-uring"];

const ADVICE: &str = "the simulation cannot replace it; use the clocks of std, or getrandom";

pub(super) fn check() -> Result<Vec<String>> {
    let arguments = [
        "tree", "-p", "quorate", "-e", "normal", "--prefix", "none", "--format", "{p}", "--target",
        PLATFORM,
    ];
    let mut problems = in_dependencies(&steps::output(&mut steps::cargo(&arguments))?);
    for (file, text) in sources("node/*.rs")? {
        problems.extend(in_source(&file.to_string(), &text));
    }
    Ok(problems)
}

fn in_dependencies(tree: &str) -> Vec<String> {
    let is_used = |name: &&&str| tree.lines().any(|line| line.split(' ').next() == Some(**name));
    let used = CRATES.iter().filter(is_used);
    used.map(|name| format!("the member depends on {name}: {ADVICE}")).collect()
}

fn in_source(file: &str, text: &str) -> Vec<String> {
    let code = text.lines().zip(1..).filter(|(line, _)| !line.trim_start().starts_with("//"));
    let found = code.filter_map(|(line, number)| {
        let word = WORDS.iter().find(|word| line.contains(**word))?;
        Some(format!("{file}:{number}: {word}: {ADVICE}"))
    });
    found.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ways_past_the_system_calls_are_found() {
        let found =
            in_source("a.rs", "// _rdtsc\nlet now = Instant::now();\nlet ticks = _rdtsc();\n");
        assert_eq!(found, [format!("a.rs:3: _rdtsc: {ADVICE}")]);
        let found = in_dependencies("quorate v0.1.0\nquanta v0.12.0\nquantas v1.0.0\n");
        assert_eq!(found, [format!("the member depends on quanta: {ADVICE}")]);
    }
}
