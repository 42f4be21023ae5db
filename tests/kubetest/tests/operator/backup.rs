//! Backups and restores, with a real S3 server.

mod bench;
mod data;
mod histories;
mod kinds;
mod page;
mod points_in_time;
mod rules;
mod s3;
mod snapshots;
mod stores;
mod tool;

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}
