//! Runs the commands of a page in `docs/` against the API server of the tests.
//!
//! ````text
//! ## Create                    let mut page = Page::open(world, namespace, "sizing.md");
//! ```sh                        let output = page.run("Create");
//! kubectl apply …              …                  // check the effect, or cause a fault
//! ```                          page.finish();     // fails if a block was not run
//! ````
//!
//! All `sh` blocks of a page run as in one terminal: files and variables of a block are there for
//! the next one. The working directory has `charts/` and `crds/`, like a clone. `PATH` has kubectl
//! with the plugin (see plugin.rs for `kubectl exec`), and all tools, such as helm and etcdctl.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use crate::control::program;
use crate::plugin::User;
use crate::world::{World, workspace};

pub(crate) struct Page {
    /// The names of the files, for messages.
    file: String,
    /// The blocks that were not run yet, in order, each with the last heading above it.
    blocks: Vec<(String, String)>,
    user: User,
    dir: PathBuf,
}

impl Page {
    /// Reads `docs/<file>`. `namespace` is the current namespace of kubectl and helm.
    pub(crate) fn open(world: &World, namespace: &str, file: &str) -> Self {
        let dir = world.dir().join(format!("page-{namespace}"));
        fs::create_dir_all(&dir).expect("the test directory is writable");
        fs::write(dir.join(".variables"), "").expect("the test directory is writable");
        for name in ["charts", "crds"] {
            symlink(workspace().join(name), dir.join(name))
                .expect("the test directory is writable");
        }
        Self {
            file: file.to_owned(),
            blocks: blocks(&read(file)),
            user: User::of(world, namespace),
            dir,
        }
    }

    /// Adds the blocks of `docs/<file>`, for a page that continues in the same terminal.
    pub(crate) fn and(mut self, file: &str) -> Self {
        self.blocks.extend(blocks(&read(file)));
        self.file = format!("{} and {file}", self.file);
        self
    }

    /// Replaces text in the remaining blocks, for what differs in a test: Services have no
    /// addresses here, `kubectl port-forward` does not work, and namespaces have unique names.
    pub(crate) fn replace(&mut self, from: &str, to: &str) {
        let mut blocks = self.blocks.iter();
        let is_there = blocks.any(|(_, block)| block.contains(from));
        assert!(is_there, "no remaining block of {} has {from:?}", self.file);
        for (_, block) in &mut self.blocks {
            *block = block.replace(from, to);
        }
    }

    /// Runs the next block under a heading of any level. Every command must succeed. Returns the
    /// standard output.
    pub(crate) fn run(&mut self, heading: &str) -> String {
        let at = self.blocks.iter().position(|(above, _)| above == heading);
        let at = at.unwrap_or_else(|| panic!("{}: no block is left under {heading:?}", self.file));
        let (_, block) = self.blocks.remove(at);
        self.shell(&block)
    }

    /// Runs commands of the test in the terminal of the page.
    pub(crate) fn shell(&self, commands: &str) -> String {
        let tools = program("kubectl").with_file_name("");
        let dir = self.dir.display();
        let tools = tools.display();
        // The first directory of PATH is that of the user, whose kubectl must stay in front.
        let script = format!(
            "set -a -o pipefail; cd '{dir}'; HOME=$PWD; PATH=${{PATH%%:*}}:'{tools}':$PATH\n\
             . ./.variables\n{commands}\nexport -p > '{dir}/.variables'"
        );
        let output = self.user.shell("bash", &script, "");
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        let stderr = String::from_utf8_lossy(&output.stderr);
        let file = &self.file;
        assert!(output.status.success(), "{file}:\n{commands}\n{stdout}{stderr}");
        stdout
    }

    /// Installs the operator's chart for this namespace only, and lets the page use that release in
    /// place of the one in `quorate-system`.
    pub(crate) fn install_operator_chart(&mut self, namespace: &str) {
        let values =
            format!("watchNamespace={namespace},crds.install=false,deletionPolicy.enabled=false");
        self.shell(&format!(
            "helm install quorate-operator charts/quorate-operator --set={values}"
        ));
        self.replace("quorate-system", namespace);
    }

    /// Asserts that every block of the page was run.
    pub(crate) fn finish(self) {
        let Self { file, blocks, .. } = self;
        assert!(blocks.is_empty(), "not run in {file}: {blocks:#?}");
    }
}

fn read(file: &str) -> String {
    fs::read_to_string(workspace().join("docs").join(file)).expect("the page exists")
}

/// The `sh` blocks of a Markdown text, each with the last heading above it.
fn blocks(text: &str) -> Vec<(String, String)> {
    let mut all = Vec::new();
    let mut heading = "";
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        if line.starts_with('#') {
            heading = line.trim_start_matches(['#', ' ']);
        } else if let Some(language) = line.trim_start().strip_prefix("```") {
            let block = lines.by_ref().take_while(|line| line.trim() != "```");
            let block: Vec<&str> = block.collect();
            if language == "sh" {
                all.push((heading.to_owned(), block.join("\n") + "\n"));
            }
        }
    }
    all
}
