//! What released versions have created keeps working: their objects, their running clusters, and
//! their public interface.
#![expect(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

mod interface;
mod migration;
mod objects;
mod upgrade;
