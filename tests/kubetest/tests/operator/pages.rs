//! Runs the commands of a page in `docs/` against the API server of the tests, with
//! [`testkit::pages`].
//!
//! All `sh` blocks of a page run as in one terminal: files and variables of a block are there for
//! the next one. The working directory has `charts/` and `crds/`, like a clone. `PATH` has kubectl
//! with the plugin (see plugin.rs for `kubectl exec`), and all tools, such as helm and etcdctl.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use testkit::pages::{self, Shell};

use crate::control::program;
use crate::plugin::User;
use crate::world::{World, workspace};

pub(crate) struct Page {
    blocks: pages::Page,
    bash: Shell,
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
            blocks: pages::Page::open(file),
            bash: User::of(world, namespace).shell("bash"),
            dir,
        }
    }

    /// Adds the blocks of `docs/<file>`, for a page that continues in the same terminal.
    pub(crate) fn and(mut self, file: &str) -> Self {
        self.blocks.append(file);
        self
    }

    /// Replaces text in the remaining blocks, for what differs in a test: Services have no
    /// addresses here, `kubectl port-forward` does not work, and namespaces have unique names.
    pub(crate) fn replace(&mut self, from: &str, to: &str) {
        self.blocks.replace(from, to);
    }

    /// Runs the next block under a heading of any level. Every command must succeed. Returns the
    /// standard output.
    pub(crate) fn run(&mut self, heading: &str) -> String {
        let block = self.blocks.take(heading);
        self.shell(&block.text)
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
        let result = self.bash.run(&script, "");
        result.unwrap_or_else(|output| panic!("{}:\n{commands}\n{output}", self.blocks.name()))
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
        self.blocks.finish();
    }
}
