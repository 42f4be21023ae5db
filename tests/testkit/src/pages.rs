//! Reads the blocks of code in the pages of `docs/`, and runs their commands.
//!
//! ````text
//! ## Create                    let mut page = Page::open("start/sizing.md");
//! <!-- run -->
//! ```sh                        let output = shell.ok(&page.take("Create").text, "");
//! kubectl apply …              …                  // check the effect, or cause a fault
//! ```                          page.finish();     // fails if a block was not taken
//! ````
//!
//! A test that runs only some blocks selects them from [`blocks`], by their heading or their mark.

use std::ffi::OsString;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use crate::tools::workspace;

/// A fenced block of code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Block {
    /// The last heading above it, of any level.
    pub heading: String,
    /// The text of the HTML comment on the line before it; empty if there is none.
    pub mark: String,
    pub language: String,
    /// Each line ends with a newline.
    pub text: String,
}

/// The `sh` blocks of a page, each of which a test must run once.
#[derive(Debug)]
pub struct Page {
    /// The names of the files, for messages.
    name: String,
    /// The blocks that were not taken yet, in order.
    remaining: Vec<Block>,
}

/// A shell with its options, variables and working directory.
#[derive(Debug, Clone)]
pub struct Shell {
    program: String,
    options: Vec<String>,
    variables: Vec<(OsString, OsString)>,
    dir: Option<PathBuf>,
}

/// The text of `docs/<file>`.
pub fn read(file: &str) -> String {
    let path = workspace().join("docs").join(file);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The blocks of a Markdown text, in order.
pub fn blocks(markdown: &str) -> Vec<Block> {
    let mut all = Vec::new();
    let mut heading = "";
    let mut previous = "";
    let mut lines = markdown.lines();
    while let Some(line) = lines.next() {
        if line.starts_with('#') {
            heading = line.trim_start_matches(['#', ' ']);
        } else if let Some(language) = line.trim_start().strip_prefix("```") {
            let mark = previous.strip_prefix("<!-- ").and_then(|rest| rest.strip_suffix(" -->"));
            let inside = lines.by_ref().take_while(|line| line.trim() != "```");
            all.push(Block {
                heading: heading.to_owned(),
                mark: mark.unwrap_or_default().to_owned(),
                language: language.to_owned(),
                text: inside.flat_map(|line| [line, "\n"]).collect(),
            });
        }
        previous = line.trim();
    }
    all
}

/// The blocks of `docs/<file>` in this language, in order.
pub fn blocks_of(file: &str, language: &str) -> Vec<Block> {
    let mut all = blocks(&read(file));
    all.retain(|block| block.language == language);
    all
}

impl Page {
    /// Reads `docs/<file>`.
    pub fn open(file: &str) -> Self {
        Self { name: file.to_owned(), remaining: blocks_of(file, "sh") }
    }

    /// Adds the blocks of `docs/<file>`, in which the page continues.
    pub fn append(&mut self, file: &str) {
        self.remaining.extend(blocks_of(file, "sh"));
        self.name = format!("{} and {file}", self.name);
    }

    /// The names of the page's files.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Replaces text in the remaining blocks, of which at least one must have it.
    pub fn replace(&mut self, from: &str, to: &str) {
        let is_there = self.remaining.iter().any(|block| block.text.contains(from));
        assert!(is_there, "no remaining block of {} has {from:?}", self.name);
        for block in &mut self.remaining {
            block.text = block.text.replace(from, to);
        }
    }

    /// Removes and returns the next block under a heading.
    pub fn take(&mut self, heading: &str) -> Block {
        let at = self.remaining.iter().position(|block| block.heading == heading);
        let at = at.unwrap_or_else(|| panic!("{}: no block is left under {heading:?}", self.name));
        self.remaining.remove(at)
    }

    /// Asserts that every block was taken.
    pub fn finish(self) {
        assert!(self.remaining.is_empty(), "not run in {}: {:#?}", self.name, self.remaining);
    }
}

impl Shell {
    /// A shell such as `sh` or `bash`, with options such as `-e`.
    pub fn new(program: &str, options: &[&str]) -> Self {
        Self {
            program: program.to_owned(),
            options: options.iter().map(|option| (*option).to_owned()).collect(),
            variables: Vec::new(),
            dir: None,
        }
    }

    /// Sets variables of the environment.
    #[must_use]
    pub fn envs(
        mut self,
        variables: impl IntoIterator<Item = (impl Into<OsString>, impl Into<OsString>)>,
    ) -> Self {
        let variables = variables.into_iter().map(|(name, value)| (name.into(), value.into()));
        self.variables.extend(variables);
        self
    }

    /// Sets the working directory.
    #[must_use]
    pub fn dir(mut self, dir: &Path) -> Self {
        self.dir = Some(dir.to_owned());
        self
    }

    /// Runs a script that must succeed, with this standard input. Returns its standard output.
    pub fn ok(&self, script: &str, input: &str) -> String {
        self.run(script, input).unwrap_or_else(|output| panic!("{script}\n{output}"))
    }

    /// Runs a script with this standard input. Returns its standard output, or if it fails, that
    /// and its standard error.
    pub fn run(&self, script: &str, input: &str) -> Result<String, String> {
        let mut command = Command::new(&self.program);
        command.args(&self.options).args(["-c", script]).envs(self.variables.iter().cloned());
        if let Some(dir) = &self.dir {
            command.current_dir(dir);
        }
        let output = output_with_input(&mut command, input);
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        let stderr = String::from_utf8_lossy(&output.stderr);
        if output.status.success() { Ok(stdout) } else { Err(format!("{stdout}{stderr}")) }
    }
}

/// Runs a program with a standard input that fits into a pipe, and waits for its end.
pub fn output_with_input(command: &mut Command, input: &str) -> Output {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let mut stdin = child.stdin.take().expect("the pipe exists");
    // A program that reads no input may have exited.
    let _ = stdin.write_all(input.as_bytes());
    drop(stdin);
    child.wait_with_output().expect("the child process exists")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_has_the_heading_and_the_mark_above_it() {
        let markdown =
            "## A\n<!-- run -->\n```sh\n# B\nls\n```\n```yaml\n```\n### C\n  ```\n  x\n  ```";
        let all = blocks(markdown);
        let fields: Vec<[&str; 4]> = all
            .iter()
            .map(|block| [&*block.heading, &block.mark, &block.language, &block.text])
            .collect();
        let expected =
            [["A", "run", "sh", "# B\nls\n"], ["A", "", "yaml", ""], ["C", "", "", "  x\n"]];
        assert_eq!(fields, expected);
    }

    #[test]
    fn a_script_has_its_input_its_variables_and_the_options_of_the_shell() {
        let shell = Shell::new("sh", &["-e"]).envs([("WORD", "b")]);
        assert_eq!(shell.ok("cat; echo $WORD", "a"), "ab\n");
        assert_eq!(shell.run("echo a >&2; false; echo b", ""), Err("a\n".to_owned()));
    }
}
