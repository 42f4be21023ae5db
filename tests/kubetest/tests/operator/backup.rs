//! Backups and restores, with a real S3 server.

mod bench;
pub(crate) mod clouds;
pub(crate) mod data;
mod drain;
mod histories;
mod kinds;
mod page;
mod points_in_time;
mod rules;
pub(crate) mod s3;
mod snapshots;
mod stores;
pub(crate) mod tool;
mod undo;

#[track_caller]
pub(crate) fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}
