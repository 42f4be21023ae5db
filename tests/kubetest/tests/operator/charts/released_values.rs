//! `helm upgrade --reuse-values` renders the new templates with the values of the installed chart,
//! which lack every key that was added since.

use std::fs;

use testkit::Release;

use super::{chart, copy, ok, world_with_helm};
use crate::world::workspace;

#[test]
fn the_charts_render_with_the_values_of_every_release() {
    let Some(world) = world_with_helm("the_charts_render_with_the_values_of_every_release") else {
        return;
    };
    for Release(commit) in Release::ALL {
        for name in ["quorate", "quorate-operator"] {
            let dir = world.dir().join(format!("values-of-{commit}")).join(name);
            copy(&chart(name), &dir);
            let values = workspace().join(format!("tests/released/{commit}/{name}.values.yaml"));
            fs::copy(values, dir.join("values.yaml")).expect("the fixture exists");
            let rendered = ok(world, &["template", "old", &dir.display().to_string()]);
            assert!(rendered.contains(testkit::VERSION), "{commit}, {name}: {rendered}");
        }
    }
}
