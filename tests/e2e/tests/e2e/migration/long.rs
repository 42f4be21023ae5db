//! The suite `migration` of `make more`: each procedure from each version, with much data.

mod mirror;
mod walk;
mod way_back;

use super::agreement::{differences, traffic};
use super::scenario::{self, Form, Procedure};
use super::world::{Access, ETCD_3_5, ETCD_3_6, ETCD_3_7};

macro_rules! cases {
    ($($name:ident: $source:ident, $access:ident, $procedure:ident;)*) => {$(
        #[test]
        fn $name() {
            scenario::run($source, Access::$access, Procedure::$procedure, Form::Long);
        }
    )*};
}

cases! {
    etcd_3_5_is_exchanged: ETCD_3_5, Open, Exchange;
    etcd_3_5_is_replaced: ETCD_3_5, Open, Join;
    etcd_3_6_is_exchanged: ETCD_3_6, Open, Exchange;
    etcd_3_6_is_replaced: ETCD_3_6, Open, Join;
    etcd_3_7_is_exchanged: ETCD_3_7, Open, Exchange;
    etcd_3_7_is_replaced: ETCD_3_7, Open, Join;
    etcd_3_5_with_tls_is_exchanged: ETCD_3_5, Tls, Exchange;
    etcd_3_7_with_tls_is_replaced: ETCD_3_7, Tls, Join;
    etcd_3_5_with_a_password_is_exchanged: ETCD_3_5, Password, Exchange;
    etcd_3_6_with_a_password_is_replaced: ETCD_3_6, Password, Join;
}

#[test]
fn a_mirror_follows_large_values_with_tls() {
    super::mirror::run(ETCD_3_6, Access::Tls, 20_000, 50_000);
}

#[test]
fn a_mirror_follows_many_keys() {
    super::mirror::run(ETCD_3_7, Access::Open, 300_000, 1000);
}

#[test]
fn walk() {
    walk::run_seeds();
}

#[test]
fn each_listed_entry_splits_only_the_listed_releases() {
    differences::send_each_to_both_programs();
}

#[test]
fn a_learner_that_drops_a_past_write_is_found_and_a_snapshot_repairs_it() {
    differences::replay_a_write_from_before_an_upgrade();
}

/// Each row has a cluster of Quorate and these releases, and whether auth is enabled. 3.5.16 is the
/// oldest release that the check accepts, and with auth 3.5.30 the oldest that differs only during an
/// alarm.
macro_rules! mixes {
    ($($name:ident: $releases:expr, $has_auth:literal;)*) => {$(
        #[test]
        fn $name() {
            traffic::run(&$releases, $has_auth, 0..2, 2000);
        }
    )*};
}

mixes! {
    traffic_on_the_oldest_and_newest_3_5: ["etcd-3.5.16", "etcd-3.5.37"], false;
    traffic_with_auth_on_the_oldest_and_newest_3_5: ["etcd-3.5.30", "etcd-3.5.37"], true;
    traffic_with_auth_on_3_5_and_3_6: ["etcd-3.5.37", "etcd-last-release"], true;
    traffic_with_auth_on_3_7: ["etcd", "etcd"], true;
}
