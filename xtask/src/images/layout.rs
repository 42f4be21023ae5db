//! Writes files as a container image in the format of the OCI image specification 1.1.
//!
//! ```text
//! Tree ─tar─▶ layer ─gzip─▶ blob ─┐
//! Tree ─tar─▶ layer ─gzip─▶ blob ─┤ manifest ─▶ index.json, manifest.json
//! Config ────────────────▶ blob ─┘
//! ```
//!
//! The same files always give the same digest: entries are sorted, all times are 0, owners are
//! numeric, and there is no information about when and where the image was built.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};
use std::path::Path;

use flate2::{Compression, GzBuilder};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tar::{Builder, EntryType, Header};

use crate::Result;

/// The content of a layer, by path without the leading slash.
#[derive(Debug, Default, Clone)]
pub(crate) struct Tree {
    nodes: BTreeMap<String, Node>,
}

#[derive(Debug, Clone)]
enum Node {
    Directory { mode: u32, owner: u32 },
    File { mode: u32, contents: Vec<u8> },
    Link { target: String },
}

impl Tree {
    /// Adds a file that root owns, and its parent directories.
    pub(crate) fn file(&mut self, path: &str, mode: u32, contents: Vec<u8>) {
        self.parents(path);
        self.nodes.insert(path.to_owned(), Node::File { mode, contents });
    }

    /// Adds a symbolic link, and its parent directories.
    pub(crate) fn link(&mut self, path: &str, target: &str) {
        self.parents(path);
        let target = target.to_owned();
        self.nodes.insert(path.to_owned(), Node::Link { target });
    }

    /// Adds a directory with this user and group ID, and its parent directories, which root owns.
    pub(crate) fn directory(&mut self, path: &str, mode: u32, owner: u32) {
        self.parents(path);
        self.nodes.insert(path.to_owned(), Node::Directory { mode, owner });
    }

    /// The paths and the contents of the regular files.
    pub(crate) fn files(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.nodes.iter().filter_map(|(path, node)| match node {
            Node::File { contents, .. } => Some((path.as_str(), contents.as_slice())),
            Node::Directory { .. } | Node::Link { .. } => None,
        })
    }

    fn parents(&mut self, path: &str) {
        for (at, _) in path.match_indices('/') {
            self.nodes
                .entry(path[..at].to_owned())
                .or_insert(Node::Directory { mode: 0o755, owner: 0 });
        }
    }

    /// Packs the tree as a tar. Paths are sorted, so a directory comes before its content.
    fn tar(&self) -> Result<Vec<u8>> {
        let mut tar = Builder::new(Vec::new());
        for (path, node) in &self.nodes {
            let appended = match node {
                Node::Directory { mode, owner } => {
                    let mut header = header(EntryType::Directory, *mode, *owner, 0);
                    tar.append_data(&mut header, format!("{path}/"), io::empty())
                }
                Node::File { mode, contents } => {
                    let mut header = header(EntryType::Regular, *mode, 0, contents.len());
                    tar.append_data(&mut header, path, contents.as_slice())
                }
                Node::Link { target } => {
                    tar.append_link(&mut header(EntryType::Symlink, 0o777, 0, 0), path, target)
                }
            };
            appended.map_err(|error| format!("cannot pack {path:?}: {error}"))?;
        }
        tar.into_inner().map_err(|error| format!("cannot end a tar: {error}"))
    }
}

/// The configuration of an image.
#[derive(Debug, Clone)]
pub(crate) struct Config {
    /// The full name with a tag, such as `unpublished.invalid/quorate/quorate:0.1.0`.
    pub(crate) reference: String,
    /// Go's name of the architecture: `amd64` or `arm64`.
    pub(crate) architecture: &'static str,
    /// The `config` object of the image config: user, entry point, labels.
    pub(crate) run: Value,
}

/// A written image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Written {
    /// The digest of the manifest, `sha256:…`.
    pub(crate) digest: String,
    /// The size in a registry.
    pub(crate) bytes: usize,
}

/// Writes the layout to the directory `folder`, which it replaces, and to the tar `archive`. The
/// tar also has the `manifest.json` that `docker load` needs; `ctr images import` accepts it too.
pub(crate) fn write(
    config: &Config,
    layers: &[Tree],
    folder: &Path,
    archive: &Path,
) -> Result<Written> {
    let image = Image::new(config, layers)?;
    let failed = |path: &Path, error: io::Error| format!("{}: {error}", path.display());
    if folder.exists() {
        fs::remove_dir_all(folder).map_err(|error| failed(folder, error))?;
    }
    for (name, contents) in &image.files {
        let path = folder.join(name);
        let parent = path.parent().expect("a file in a folder has a parent");
        fs::create_dir_all(parent).map_err(|error| failed(parent, error))?;
        fs::write(&path, contents).map_err(|error| failed(&path, error))?;
    }
    let mut tree = Tree::default();
    for (name, contents) in image.files {
        tree.file(&name, 0o644, contents);
    }
    tree.file("manifest.json", 0o644, image.docker_table);
    let new = archive.with_extension("tar.new");
    fs::write(&new, tree.tar()?).map_err(|error| failed(&new, error))?;
    fs::rename(&new, archive).map_err(|error| failed(archive, error))?;
    Ok(image.written)
}

/// Returns the digest of an image without writing it.
pub(crate) fn digest_of(config: &Config, layers: &[Tree]) -> Result<String> {
    Ok(Image::new(config, layers)?.written.digest)
}

struct Image {
    /// The files of the layout, by path.
    files: BTreeMap<String, Vec<u8>>,
    docker_table: Vec<u8>,
    written: Written,
}

impl Image {
    fn new(config: &Config, layers: &[Tree]) -> Result<Self> {
        let mut files = BTreeMap::new();
        let mut store = |contents: Vec<u8>, kind: &str| {
            let descriptor = json!({
                "mediaType": format!("application/vnd.oci.image.{kind}"),
                "digest": digest(&contents),
                "size": contents.len(),
            });
            files.insert(blob(&contents), contents);
            descriptor
        };
        let mut diff_ids = Vec::new();
        let mut layer_blobs = Vec::new();
        for layer in layers {
            let tar = layer.tar()?;
            diff_ids.push(digest(&tar));
            layer_blobs.push(store(gzip(&tar)?, "layer.v1.tar+gzip"));
        }
        let config_blob = store(
            bytes(&json!({
                "architecture": config.architecture,
                "os": "linux",
                "config": config.run,
                "rootfs": { "type": "layers", "diff_ids": diff_ids },
            })),
            "config.v1+json",
        );
        let manifest = bytes(&json!({
            "schemaVersion": 2,
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": config_blob,
            "layers": layer_blobs,
        }));
        let mut entry = store(manifest.clone(), "manifest.v1+json");
        entry["platform"] = json!({ "architecture": config.architecture, "os": "linux" });
        let tag = config.reference.rsplit(':').next().unwrap_or_default();
        entry["annotations"] = json!({
            "io.containerd.image.name": config.reference,
            "org.opencontainers.image.ref.name": tag,
        });
        let size = files.values().map(Vec::len).sum();
        files.insert(
            "index.json".to_owned(),
            bytes(&json!({
                "schemaVersion": 2,
                "mediaType": "application/vnd.oci.image.index.v1+json",
                "manifests": [entry],
            })),
        );
        files.insert("oci-layout".to_owned(), bytes(&json!({ "imageLayoutVersion": "1.0.0" })));
        let path_of = |descriptor: &Value| {
            let digest = descriptor["digest"].as_str().unwrap_or_default();
            format!("blobs/{}", digest.replace(':', "/"))
        };
        let docker_table = bytes(&json!([{
            "Config": path_of(&config_blob),
            "RepoTags": [config.reference],
            "Layers": layer_blobs.iter().map(path_of).collect::<Vec<_>>(),
        }]));
        Ok(Self {
            files,
            docker_table,
            written: Written { digest: digest(&manifest), bytes: size },
        })
    }
}

fn bytes(value: &Value) -> Vec<u8> {
    value.to_string().into_bytes()
}

fn digest(contents: &[u8]) -> String {
    format!("sha256:{}", hex(contents))
}

fn blob(contents: &[u8]) -> String {
    format!("blobs/sha256/{}", hex(contents))
}

fn hex(contents: &[u8]) -> String {
    hex::encode(Sha256::digest(contents))
}

/// Compresses with gzip, without a file name and a time in the header.
fn gzip(contents: &[u8]) -> Result<Vec<u8>> {
    let mut encoder = GzBuilder::new().mtime(0).write(Vec::new(), Compression::default());
    encoder
        .write_all(contents)
        .and_then(|()| encoder.finish())
        .map_err(|error| format!("cannot compress a layer: {error}"))
}

/// The header of an entry, without its path. `owner` is both the user and the group.
fn header(kind: EntryType, mode: u32, owner: u32, bytes: usize) -> Header {
    let mut header = Header::new_ustar();
    header.set_entry_type(kind);
    header.set_mode(mode);
    header.set_uid(owner.into());
    header.set_gid(owner.into());
    header.set_size(bytes as u64);
    header.set_mtime(0);
    header
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    fn config() -> Config {
        Config {
            reference: "localhost/tiny:1".to_owned(),
            architecture: "amd64",
            run: json!({ "User": "65532:65532", "Entrypoint": ["/bin/tiny"] }),
        }
    }

    fn base() -> Tree {
        let mut tree = Tree::default();
        tree.file("etc/passwd", 0o644, b"root:x:0:0::/:\n".to_vec());
        tree.directory("var/lib/tiny", 0o700, 65532);
        tree
    }

    fn program() -> Tree {
        let mut tree = Tree::default();
        tree.file("bin/tiny", 0o755, vec![7; 700]);
        tree
    }

    /// Creates an empty temporary directory.
    fn folder(name: &str) -> std::path::PathBuf {
        let folder =
            std::env::temp_dir().join(format!("quorate-xtask-{name}-{}", std::process::id()));
        let _ = fs::remove_dir_all(&folder);
        fs::create_dir_all(&folder).expect("a temporary directory can be created");
        folder
    }

    #[test]
    fn writing_an_image_twice_gives_identical_archives() {
        let folder = folder("twice");
        let mut archives = Vec::new();
        let mut digests = Vec::new();
        for name in ["a", "b"] {
            let archive = folder.join(format!("{name}.tar"));
            let written = write(&config(), &[base(), program()], &folder.join(name), &archive)
                .expect("an image");
            digests.push(written);
            archives.push(fs::read(&archive).expect("the archive"));
        }
        assert_eq!(digests[0], digests[1]);
        assert!(archives[0] == archives[1], "the archives differ");
        fs::remove_dir_all(folder).expect("the temporary directory is writable");
    }

    #[test]
    fn the_digest_depends_on_the_files_and_not_on_their_order() {
        let image = |tree: Tree| Image::new(&config(), &[tree]).expect("an image").written;
        let mut one = Tree::default();
        one.file("a/x", 0o644, b"1".to_vec());
        one.file("b", 0o644, b"2".to_vec());
        let mut other = Tree::default();
        other.file("b", 0o644, b"2".to_vec());
        other.file("a/x", 0o644, b"1".to_vec());
        assert_eq!(image(one.clone()), image(other.clone()));
        other.file("b", 0o755, b"2".to_vec());
        assert_ne!(image(one.clone()), image(other));
        let mut third = one.clone();
        third.file("b", 0o644, b"3".to_vec());
        assert_ne!(image(one), image(third));
    }

    #[test]
    fn each_blob_is_named_by_its_digest_and_each_reference_is_valid() {
        let image = Image::new(&config(), &[base(), program()]).expect("an image");
        let read = |name: &str| -> Value {
            serde_json::from_slice(&image.files[name]).expect("valid JSON")
        };
        for (name, contents) in &image.files {
            if let Some(hash) = name.strip_prefix("blobs/sha256/") {
                assert_eq!(hash, hex(contents), "{name}");
            }
        }
        let blob_of = |descriptor: &Value| {
            let digest = descriptor["digest"].as_str().expect("a digest").to_owned();
            let name = format!("blobs/{}", digest.replace(':', "/"));
            assert_eq!(
                descriptor["size"].as_u64(),
                image.files.get(&name).map(|blob| blob.len() as u64)
            );
            name
        };
        let index = read("index.json");
        assert_eq!(index["manifests"][0]["digest"], image.written.digest);
        let manifest = read(&blob_of(&index["manifests"][0]));
        let config = read(&blob_of(&manifest["config"]));
        let layers = manifest["layers"].as_array().expect("layers");
        assert_eq!(layers.len(), 2);
        for layer in layers {
            blob_of(layer);
        }
        assert_eq!(config["rootfs"]["diff_ids"].as_array().map(Vec::len), Some(2));
        assert_eq!(config["config"]["User"], "65532:65532");
        assert!(config.get("created").is_none(), "a time would change the digest");
    }

    #[test]
    fn the_tar_program_lists_the_files_of_a_layer() {
        let folder = folder("tar");
        let file = folder.join("layer.tar");
        let mut tree = base();
        tree.file("bin/tiny", 0o755, vec![7; 700]);
        tree.link("bin/alias", "tiny");
        fs::write(&file, tree.tar().expect("a tar")).expect("the temporary directory is writable");
        let listed = Command::new("tar")
            .args(["--list", "--verbose", "--numeric-owner", "--utc", "--file"])
            .arg(&file)
            .output()
            .expect("tar is installed");
        assert!(listed.status.success(), "{listed:?}");
        let lines: Vec<String> = String::from_utf8_lossy(&listed.stdout)
            .lines()
            .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
            .collect();
        assert_eq!(
            lines,
            [
                "drwxr-xr-x 0/0 0 1970-01-01 00:00 bin/",
                "lrwxrwxrwx 0/0 0 1970-01-01 00:00 bin/alias -> tiny",
                "-rwxr-xr-x 0/0 700 1970-01-01 00:00 bin/tiny",
                "drwxr-xr-x 0/0 0 1970-01-01 00:00 etc/",
                "-rw-r--r-- 0/0 15 1970-01-01 00:00 etc/passwd",
                "drwxr-xr-x 0/0 0 1970-01-01 00:00 var/",
                "drwxr-xr-x 0/0 0 1970-01-01 00:00 var/lib/",
                "drwx------ 65532/65532 0 1970-01-01 00:00 var/lib/tiny/",
            ]
        );
        fs::remove_dir_all(folder).expect("the temporary directory is writable");
    }

    #[test]
    fn a_path_that_leaves_the_tree_is_an_error() {
        let mut tree = Tree::default();
        tree.file("../x", 0o644, Vec::new());
        let refused = tree.tar().expect_err("the path is not inside the tree");
        assert!(refused.starts_with("cannot pack \"..\""), "{refused}");
    }
}
