//! Tests of the planner with a model of a cluster: scenarios, and a search through its states.
#![expect(clippy::unwrap_used, reason = "a test may")]

mod findings;
mod hand_over;
mod healthy;
mod messages;
mod migration;
mod model;
mod script;
mod world;
