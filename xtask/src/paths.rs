//! Paths of the workspace, the user's cache and the tools.

use std::path::{Path, PathBuf};

use crate::Result;

/// The root directory of the workspace.
pub(crate) fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("xtask is in the workspace").to_path_buf()
}

/// Fails if cargo runs an xtask that it has built in another clone. Cargo does not notice that, and
/// xtask and the tests would read the files of that clone.
pub(crate) fn check_clone() -> Result<()> {
    let started_in = std::env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
    let Some(started_in) = started_in.filter(|package| package.ends_with("xtask")) else {
        return Ok(());
    };
    if started_in.canonicalize().ok() == workspace().join("xtask").canonicalize().ok() {
        return Ok(());
    }
    Err(format!(
        "the target folder has programs that were built in {}, not in this clone; run `cargo clean \
         --workspace`, and give each clone a target folder of its own",
        workspace().display()
    ))
}

/// The directory with links to the tools. It is in the workspace even if `CARGO_TARGET_DIR` points
/// elsewhere, so that tests started with `cargo test` find it. `QUORATE_TOOLS` overrides it for
/// them.
pub(crate) fn tools_dir() -> PathBuf {
    workspace().join("target/tools")
}

/// `$XDG_CACHE_HOME/quorate` or `~/.cache/quorate`, for files that take long to build and are
/// shared by all clones.
pub(crate) fn cache() -> Result<PathBuf> {
    let set =
        |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let base = set("XDG_CACHE_HOME")
        .or_else(|| set("HOME").map(|home| home.join(".cache")))
        .ok_or("cannot determine the cache directory: set XDG_CACHE_HOME or HOME")?;
    Ok(base.join("quorate"))
}

/// FNV-1a with 64 bits, to name files by their contents. Not a cryptographic hash.
pub(crate) fn fingerprint<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    for part in parts {
        // The length makes ("ab", "c") and ("a", "bc") different.
        for byte in (part.len() as u64).to_le_bytes().iter().chain(part) {
            hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
        }
    }
    hash
}

/// Reads a file; the error names it.
pub(crate) fn read(file: &Path) -> Result<Vec<u8>> {
    std::fs::read(file).map_err(|error| format!("cannot read {}: {error}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::fingerprint;

    #[test]
    fn a_fingerprint_depends_on_the_contents_and_where_they_are_split() {
        let of = |parts: &[&str]| fingerprint(parts.iter().map(|part| part.as_bytes()));
        assert_eq!(of(&["ab", "c"]), of(&["ab", "c"]));
        assert_ne!(of(&["ab", "c"]), of(&["a", "bc"]));
        assert_ne!(of(&["ab", "c"]), of(&["ab", "d"]));
    }
}
