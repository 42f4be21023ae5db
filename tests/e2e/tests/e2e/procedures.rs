//! Procedures of administrators on real disks, with four versions of etcd and with Quorate.
//!
//! After each step all members have the same members, voters and hash, and a minority acknowledges
//! no write. `walk` combines the procedures at random; the other modules test one each.

mod starts;
mod voters;
mod walk;
mod world;
