//! The suite `migration` of `make more`: each procedure from each version, with much data.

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
