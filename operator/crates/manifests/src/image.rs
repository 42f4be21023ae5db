//! The name and the pull policy of Quorate's image.
//!
//! The project publishes no images, so the owner of the default name would supply the members.
//! A Pod therefore pulls only from a repository that the user has named.

use crd::{BackupSource, Image, PullPolicy};

/// The name under which `make images` builds the image. No DNS resolves `.invalid`.
pub const LOCAL_REPOSITORY: &str = "unpublished.invalid/quorate/quorate";

/// The name under which nodes have version 0.2. It is not the project's, and it remains
/// in the flags of operators that were upgraded with their former values.
const FORMER_REPOSITORY: &str = "ghcr.io/quorate/quorate";

/// The image of a version, with its tag and digest. `default` is the operator's repository.
pub(crate) fn image_name(image: &Image, version: &str, default: &str) -> String {
    let repository = match &image.repository {
        Some(repository) => repository.as_str(),
        None if !is_local(default) => default,
        None if version.starts_with("0.2.") => FORMER_REPOSITORY,
        None => LOCAL_REPOSITORY,
    };
    let tag = image.tag.as_deref().unwrap_or(version);
    match &image.digest {
        Some(digest) => format!("{repository}:{tag}@{digest}"),
        None => format!("{repository}:{tag}"),
    }
}

/// The image that saves, checks or deletes a backup: that of its cluster at the time of the backup.
/// A backup outlives that version, and a program of 0.1 does not take today's arguments. The
/// operator's version reads every format.
pub(crate) fn image_of_backup(source: &BackupSource, default: &str) -> String {
    if !source.version.starts_with("0.1.") {
        return image_name(&source.image, &source.version, default);
    }
    let image = Image { tag: None, digest: None, ..source.image.clone() };
    image_name(&image, env!("CARGO_PKG_VERSION"), default)
}

/// The `imagePullPolicy` for [`image_name`]. The name alone does not prevent a pull, because a node
/// may send all of them to a mirror.
pub(crate) fn pull_policy(image: &Image, default: &str) -> String {
    let is_named = match &image.repository {
        Some(repository) => repository != LOCAL_REPOSITORY,
        None => !is_local(default),
    };
    let policy = if is_named { image.pull_policy } else { PullPolicy::Never };
    policy.as_str().to_owned()
}

/// Whether an image has one of the names that are not pulled by default.
pub fn is_local_image(name: &str) -> bool {
    name.split_once(':').is_some_and(|(repository, _)| is_local(repository))
}

fn is_local(repository: &str) -> bool {
    [LOCAL_REPOSITORY, FORMER_REPOSITORY].contains(&repository)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_of_a_version_that_is_no_longer_run_gets_the_image_of_the_operator() {
        let image = |version: &str| {
            let source = serde_json::json!({"clusterID": "1", "directory": "d", "version": version,
                "image": {"repository": "r.example/q", "tag": "own", "digest": "sha256:1"}});
            image_of_backup(&serde_json::from_value(source).unwrap(), LOCAL_REPOSITORY)
        };
        assert_eq!(image("0.1.0"), concat!("r.example/q:", env!("CARGO_PKG_VERSION")));
        assert_eq!(image("0.2.0"), "r.example/q:own@sha256:1");
    }

    #[test]
    fn only_a_repository_that_the_user_has_named_is_pulled() {
        let own = "registry.example/quorate";
        for (of_spec, of_operator, version, repository, is_pulled) in [
            (None, LOCAL_REPOSITORY, "0.3.0", LOCAL_REPOSITORY, false),
            (None, LOCAL_REPOSITORY, "0.20.0", LOCAL_REPOSITORY, false),
            (None, FORMER_REPOSITORY, "0.3.0", LOCAL_REPOSITORY, false),
            // A member that restarts after the upgrade of the operator finds its image.
            (None, LOCAL_REPOSITORY, "0.2.0", FORMER_REPOSITORY, false),
            (None, FORMER_REPOSITORY, "0.2.0", FORMER_REPOSITORY, false),
            (Some(LOCAL_REPOSITORY), own, "0.3.0", LOCAL_REPOSITORY, false),
            (None, own, "0.2.0", own, true),
            (Some(own), LOCAL_REPOSITORY, "0.2.0", own, true),
        ] {
            for wanted in [PullPolicy::IfNotPresent, PullPolicy::Always] {
                let image = Image {
                    repository: of_spec.map(str::to_owned),
                    pull_policy: wanted,
                    ..Image::default()
                };
                let name = image_name(&image, version, of_operator);
                assert_eq!(name, format!("{repository}:{version}"));
                assert_eq!(is_local_image(&name), !is_pulled, "{name}");
                let expected = if is_pulled { wanted.as_str() } else { "Never" };
                assert_eq!(pull_policy(&image, of_operator), expected, "{name}");
            }
        }
    }
}
