//! The registry with all metrics of a member, for `/metrics` and for the reference.

use std::sync::{Arc, Weak};

use metrics::Registry;
use server::Member;

use crate::call::context::Context;
use crate::config::ProcessLimits;
use crate::handlers::usage;
use crate::methods;
use crate::observation::spans;
use crate::shared::Shared;

/// The metrics that depend on a flag.
struct Optional {
    /// `--usage`
    has_usage: bool,
    /// `--metrics=extensive`
    has_durations: bool,
}

/// The text of `/metrics`.
pub(super) fn text(context: &Context) -> String {
    let Context { member, shared, config, .. } = context;
    let _scrape = shared.http_metrics.begin_scrape();
    let optional =
        Optional { has_usage: config.has_usage, has_durations: config.extensive_metrics };
    shared.all_metrics.get_or_init(|| registry(&Arc::downgrade(member), shared, &optional)).text()
}

/// The output of `quorate reference metrics`: every metric that a member can have, as Markdown.
pub fn metrics_reference() -> String {
    let all = Optional { has_usage: true, has_durations: true };
    registry(&Weak::new(), &Shared::new(ProcessLimits::default()), &all).reference()
}

fn registry(member: &Weak<Member>, shared: &Shared, optional: &Optional) -> Registry {
    let methods = methods::all();
    let mut registry = Registry::default();
    Member::declare_metrics(member, &mut registry);
    registry.include(&shared.own_metrics);
    shared.call_metrics.declare_metrics(&methods, &mut registry);
    spans::declare_metrics(&mut registry);
    usage::declare_stages(member, &mut registry);
    if optional.has_usage {
        usage::declare_metrics(shared, &mut registry);
    }
    if optional.has_durations {
        shared.call_metrics.declare_durations(&methods, &mut registry);
    }
    registry
}
