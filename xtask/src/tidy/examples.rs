//! Checks that doc comments contain no examples that rustdoc would run.

use super::files::sources;
use crate::Result;

/// Code blocks in doc comments are marked as text: rustdoc would treat others as tests, which `make
/// test` does not run.
pub(super) fn check() -> Result<Vec<String>> {
    let mut problems = Vec::new();
    for (file, text) in sources("*.rs")? {
        for line in runnable_fences(&text) {
            problems.push(format!(
                "{file}:{line}: no test suite runs the code in this doc comment; mark it as text or move it to a unit test"
            ));
        }
    }
    Ok(problems)
}

/// The lines at which a code block starts that rustdoc would compile.
fn runnable_fences(text: &str) -> Vec<usize> {
    let mut open = false;
    let mut found = Vec::new();
    for (at, line) in text.lines().enumerate() {
        let line = line.trim_start();
        let comment = line.strip_prefix("///").or_else(|| line.strip_prefix("//!"));
        let Some(language) = comment.and_then(|comment| comment.trim().strip_prefix("```")) else {
            continue;
        };
        if !open
            && (language.is_empty()
                || language.starts_with("rust")
                || language.starts_with("should_panic"))
        {
            found.push(at + 1);
        }
        open = !open;
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_code_blocks_that_rustdoc_compiles_are_reported() {
        let text = "//! ```text\n//! a → b\n//! ```\n/// ```\n/// run();\n/// ```\nfn run() {}\n";
        assert_eq!(runnable_fences(text), [4]);
    }
}
