//! Generates the shell completions and the manual pages, by running `quorate`.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use flate2::Compression;
use flate2::write::GzEncoder;

use crate::{Result, steps};

/// The generated files. Each has a name under which its shell, or `man`, finds it.
pub(super) struct Help {
    pub(super) bash: PathBuf,
    pub(super) zsh: PathBuf,
    pub(super) fish: PathBuf,
    /// The compressed pages of section 1.
    pub(super) pages: Vec<PathBuf>,
}

impl Help {
    /// Writes the files into an empty directory. The program must run on this machine.
    pub(super) fn generate(quorate: &Path, folder: &Path) -> Result<Help> {
        let script = |shell: &str, name: &str| -> Result<PathBuf> {
            let text = steps::output(Command::new(quorate).args(["completion", shell]))?;
            let file = folder.join(name);
            fs::write(&file, text)
                .map_err(|error| format!("cannot write {}: {error}", file.display()))?;
            Ok(file)
        };
        let manual = folder.join("man1");
        steps::output(Command::new(quorate).arg("manual").arg(&manual))?;
        let pages = compress_all(&manual).map_err(|error| {
            format!("cannot compress the pages in {}: {error}", manual.display())
        })?;
        Ok(Help {
            bash: script("bash", "quorate.bash")?,
            zsh: script("zsh", "_quorate")?,
            fish: script("fish", "quorate.fish")?,
            pages,
        })
    }
}

/// Writes `NAME.gz` next to each file. The header has no time, so the result is reproducible.
fn compress_all(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let pages = fs::read_dir(folder)?.collect::<io::Result<Vec<_>>>()?;
    let mut compressed = Vec::new();
    for page in pages {
        let file = page.path().with_added_extension("gz");
        let mut encoder = GzEncoder::new(fs::File::create(&file)?, Compression::best());
        encoder.write_all(&fs::read(page.path())?)?;
        encoder.finish()?;
        compressed.push(file);
    }
    Ok(compressed)
}
