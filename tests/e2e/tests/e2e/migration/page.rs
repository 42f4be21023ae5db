//! The commands of `docs/migrate/on-machines.md` and `mirror.md`, and the output that they show.
//!
//! Each block of code, except one of `text`, follows a comment `<!-- step: NAME -->`. A block of `sh` is a script. In a
//! block of `console`, the lines that begin with `$` are the script, and the others its output.

use testkit::Member;
use testkit::pages;

/// The start of the mark of a block, before its name.
const STEP: &str = "step: ";

fn page() -> String {
    ["migrate/on-machines.md", "migrate/mirror.md"].map(pages::read).concat()
}

/// A block of the page.
pub(super) struct Step {
    pub(super) script: String,
    output: Option<String>,
}

impl Step {
    pub(super) fn named(name: &str) -> Step {
        let mark = format!("{STEP}{name}");
        let block = pages::blocks(&page()).into_iter().find(|block| block.mark == mark);
        let block = block.unwrap_or_else(|| panic!("the page has no step {name}"));
        // A test may append flags to the last command.
        let text = block.text.trim_end();
        if block.language == "sh" {
            return Step { script: text.to_owned(), output: None };
        }
        let script: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("$ ")).collect();
        let output: Vec<&str> = text.lines().filter(|line| !line.starts_with("$ ")).collect();
        Step { script: script.join("\n"), output: Some(output.join("\n")) }
    }

    /// Replaces a text of the example.
    pub(super) fn with(mut self, example: &str, real: &str) -> Step {
        self.script = self.script.replace(example, real);
        self
    }

    /// Replaces the URLs, the endpoint and the name of a host of the example by those of a member.
    pub(super) fn on(self, host: &str, member: &Member) -> Step {
        self.with(&format!("http://{host}:2380"), &member.peer_url)
            .with(&format!("http://{host}:2379"), &member.client_url)
            .with(&format!("{host}:2379"), &member.client_url)
            .with(host, &member.name)
    }

    /// Panics unless the page shows this output, apart from IDs, names, addresses and numbers.
    pub(super) fn assert_shows(&self, output: &str) {
        if let Some(shown) = &self.output {
            let script = &self.script;
            assert_eq!(shape(shown), shape(output), "`{script}` prints:\n{output}");
        }
    }
}

/// The words of a text, with `#` for those that differ between runs.
fn shape(text: &str) -> Vec<&str> {
    let words = text.split(|letter: char| !letter.is_alphanumeric() && letter != '.');
    let words = words.filter(|word| !word.is_empty());
    let is_id = |word: &str| word.len() > 8 && word.bytes().all(|byte| byte.is_ascii_hexdigit());
    words
        .map(|word| match word {
            "https" => "http",
            "true" | "false" => "#",
            _ if is_id(word) || word.bytes().any(|byte| byte.is_ascii_digit()) => "#",
            _ => word,
        })
        .collect()
}

#[test]
fn the_commands_of_the_readme_are_those_of_the_page() {
    let readme = pages::blocks(include_str!("../../../../../README.md"));
    let block = readme.iter().find(|block| block.heading == "Move from etcd").expect("a block");
    let page = page();
    for line in block.text.lines() {
        let command = line.split(" #").next().unwrap_or_default().trim();
        let mut lines = page.lines().map(|line| line.trim_start_matches("$ "));
        assert!(lines.any(|line| line == command), "the page has no `{command}`");
    }
}

#[test]
fn each_block_of_the_page_is_a_step_of_a_test() {
    let tests = [
        include_str!("hold.rs"),
        include_str!("long/walk.rs"),
        include_str!("mirror.rs"),
        include_str!("scenario.rs"),
        include_str!("world.rs"),
    ]
    .concat();
    for block in pages::blocks(&page()).iter().filter(|block| block.language != "text") {
        let name = block.mark.strip_prefix(STEP);
        let name = name.unwrap_or_else(|| panic!("a block has no name: {block:?}"));
        assert!(tests.contains(&format!("\"{name}\"")), "no test runs {name}");
    }
}
