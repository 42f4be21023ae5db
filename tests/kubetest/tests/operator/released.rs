//! What released versions have created keeps working: their objects, their running clusters, and
//! their public interface.

mod interface;
mod migration;
mod objects;
mod upgrade;
