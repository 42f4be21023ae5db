//! Checks that `rpc` has no static that can change, so that several members can run in one process.
//!
//! The text of a declaration does not show whether its type contains an atomic or a lock. So every
//! static, also one of a thread or a task, must be listed here with the reason why it is harmless.

use super::files::Texts;

const FOLDER: &str = "node/crates/rpc/src/";

/// The allowed statics, by their file and their name.
const ALLOWED: &[(&str, &str)] = &[
    // Constants.
    ("transport/gateway/routes.rs", "ROUTES"),
    ("transport/grpc/response.rs", "SUCCESS"),
    ("transport/grpc/response.rs", "USUAL_HEADERS"),
    ("handlers/kv.rs", "READ_INLINE_BYTES_MAX"),
    ("transport/metadata.rs", "NONE"),
    ("methods.rs", "METHODS"),
    ("methods.rs", "RULES"),
    ("shared/read_turns.rs", "LARGE_READ_BYTES"),
    // A task-local value that exists only while one request arrives.
    ("limits/memory/waiting.rs", "WAS_PAUSED"),
    // A thread's buffer for reads, whose content is not used after the poll that has filled it.
    ("transport/session.rs", "INPUT"),
];

/// Returns the statics that are not in [`ALLOWED`], and the entries of it that do not exist.
pub(super) fn check(files: &Texts) -> Vec<String> {
    problems(files, ALLOWED)
}

fn problems(files: &Texts, allowed: &[(&str, &str)]) -> Vec<String> {
    let mut problems = Vec::new();
    let mut unused = allowed.to_vec();
    for (path, text) in files {
        let Some(file) = path.strip_prefix(FOLDER).filter(|file| file.ends_with(".rs")) else {
            continue;
        };
        for (index, line) in text.lines().enumerate() {
            let Some(name) = declared(line) else {
                continue;
            };
            unused.retain(|entry| *entry != (file, name));
            if !allowed.contains(&(file, name)) {
                problems.push(format!(
                    "{path}:{}: all members of a process would share the static {name}; move it into a part of `Shared` or into `Context`, or list it in xtask/src/tidy/statics.rs if it never changes",
                    index + 1
                ));
            }
        }
    }
    for (file, name) in unused {
        problems.push(format!(
            "{FOLDER}{file} has no static {name}; correct xtask/src/tidy/statics.rs"
        ));
    }
    problems
}

/// The name of the static that a line declares.
fn declared(line: &str) -> Option<&str> {
    let code = line.split("//").next()?;
    let words = code.split([' ', '{', '(']).filter(|word| !word.is_empty());
    let mut rest = words.skip_while(|word| *word != "static").skip(1);
    rest.find(|word| !matches!(*word, "mut" | "ref"))?.strip_suffix(':')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_declaration_is_found_but_no_lifetime_comment_or_text() {
        for (line, expected) in [
            ("static HELD: AtomicUsize = AtomicUsize::new(0);", Some("HELD")),
            ("    pub(crate) static READS: Line = Line::new();", Some("READS")),
            ("static mut NEXT: u64 = 0;", Some("NEXT")),
            ("thread_local!(static DUE: Due = Due::default());", Some("DUE")),
            ("fn f(name: &'static str, other: u8) {}", None),
            ("/// Not a static COUNT: a field.", None),
            (r#"let text = "a static address";"#, None),
        ] {
            assert_eq!(declared(line), expected, "{line}");
        }
    }

    #[test]
    fn only_listed_statics_are_allowed_and_the_list_is_current() {
        let text = "static TABLE: [u8; 1] = [0];\nstatic COUNT: AtomicU64 = AtomicU64::new(0);\n";
        let paths = [format!("{FOLDER}a.rs"), "node/src/a.rs".to_owned()];
        let files: Texts = paths.into_iter().map(|path| (path, text.to_owned())).collect();
        let found = problems(&files, &[("a.rs", "TABLE"), ("b.rs", "COUNT")]);
        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[0].starts_with("node/crates/rpc/src/a.rs:2: "), "{found:?}");
        assert!(found[1].contains("b.rs has no static COUNT"), "{found:?}");
    }
}
