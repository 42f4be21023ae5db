//! `helm upgrade --reuse-values` renders the new templates with the values of the installed chart,
//! which lack every key that was added since.

use std::fs;
use std::path::Path;

use testkit::{Release, VERSION};

use super::{chart, copy, ok, world_with_helm};
use crate::world::{Ns, World, workspace};

#[test]
fn the_charts_render_with_the_values_of_the_last_release() {
    let Some(world) = world_with_helm("the_charts_render_with_the_values_of_the_last_release")
    else {
        return;
    };
    let Release(commit) = Release::LATEST;
    for (name, expected) in [
        ("quorate", format!("\n  version: \"{VERSION}\"\n")),
        ("quorate-operator", format!("/quorate-operator:{VERSION}")),
    ] {
        let dir = world.dir().join(format!("values-of-{commit}")).join(name);
        copy(&chart(name), &dir);
        let values = workspace().join(format!("tests/released/{commit}/{name}.values.yaml"));
        fs::copy(values, dir.join("values.yaml")).expect("the fixture exists");
        let rendered = ok(world, &["template", "old", &dir.display().to_string()]);
        assert!(rendered.contains(&expected), "{commit}, {name}: {rendered}");
        if name == "quorate-operator" {
            assert_pulls_only_from_a_named_registry(world, &dir);
            // New settings have their defaults, and the old default of one replica stays.
            for line in ["kind: PriorityClass", "tolerationSeconds: 20", "aggregate-to-edit"] {
                assert!(rendered.contains(line), "{line}");
            }
            assert!(!rendered.contains("kind: PodDisruptionBudget"));
            let two =
                ok(world, &["template", "old", &dir.display().to_string(), "--set=replicas=2"]);
            assert!(two.contains("kind: PodDisruptionBudget"));
        } else {
            let backups = "--set=backup.enabled=true,backup.claim.create=true";
            let rendered = ok(world, &["template", "old", &dir.display().to_string(), backups]);
            for line in ["schedule: 0 3 * * *", "storage: \"20Gi\"", "[ReadWriteOnce]"] {
                assert!(rendered.contains(line), "{line}: {rendered}");
            }
        }
    }
    assert_pulls_only_from_a_named_registry(world, &chart("quorate-operator"));
}

fn assert_pulls_only_from_a_named_registry(world: &World, chart: &Path) {
    let named = "image.repository=r.example/quorate/quorate-operator,\
                 memberImage.repository=r.example/quorate/quorate";
    for (values, registry, policy) in [
        ("replicas=1", "unpublished.invalid", "Never"),
        ("image.pullPolicy=Always", "unpublished.invalid", "Never"),
        ("global.imageRegistry=r.example", "r.example", "IfNotPresent"),
        (named, "r.example", "IfNotPresent"),
    ] {
        let rendered = ok(world, &["template", "q", &chart.display().to_string(), "--set", values]);
        let count = |line: String| rendered.lines().filter(|found| found.trim() == line).count();
        // The operator, and the Pod of `helm test`.
        let image = format!("image: {registry}/quorate/quorate-operator:{VERSION}");
        assert_eq!(count(image), 2, "{values}");
        assert_eq!(count(format!("imagePullPolicy: {policy}")), 2, "{values}");
        assert_eq!(
            count(format!("- --image-repository={registry}/quorate/quorate")),
            1,
            "{values}"
        );
        assert_eq!(rendered.contains("set the values image.repository"), policy == "Never");
    }
}

#[test]
fn an_upgrade_of_the_chart_changes_the_version_only_with_the_image() {
    let test = "an_upgrade_of_the_chart_changes_the_version_only_with_the_image";
    let Some(world) = world_with_helm(test) else { return };
    let namespace = Ns::new(world, "pinned");
    let old_version = Release::LATEST.version();
    let current = chart("quorate");
    let old = world.dir().join("chart-of-the-last-release");
    copy(&current, &old);
    let metadata = fs::read_to_string(old.join("Chart.yaml")).expect("it was copied");
    fs::write(old.join("Chart.yaml"), metadata.replace(VERSION, old_version)).unwrap();

    let digest = |digit: &str| format!("image.digest=sha256:{}", digit.repeat(64));
    let tag = |tag: &str| format!("image.tag={tag}");
    let unpinned = "image.pullPolicy=Always".to_owned();
    for (name, before, after, expected) in [
        ("same-tag", tag("patched"), tag("patched"), old_version),
        ("same-digest", digest("a"), digest("a"), old_version),
        ("pinned-now", unpinned.clone(), tag(old_version), old_version),
        ("new-tag", tag("patched"), tag("newer"), VERSION),
        ("new-digest", digest("a"), digest("b"), VERSION),
        ("tag-first", tag(VERSION), tag(VERSION), VERSION),
        ("unpinned", tag("patched"), unpinned.clone(), VERSION),
    ] {
        for (command, chart, image) in [("install", &old, before), ("upgrade", &current, after)] {
            let chart = chart.display().to_string();
            let values = format!("paused=true,{image}");
            ok(world, &[command, name, &chart, "-n", &namespace.name, "--set", &values]);
        }
        let field = "--output=jsonpath={.spec.version}";
        let version = world.kubectl(&["-n", &namespace.name, "get", "quoratecluster", name, field]);
        assert_eq!(version, expected, "{name}");
    }
}
