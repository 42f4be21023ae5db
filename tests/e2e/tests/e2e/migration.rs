//! Clusters of real etcd move to Quorate and back with the commands of `docs/migrate/on-machines.md`,
//! while clients write, watch and renew leases.

mod agreement;
mod clients;
mod hold;
mod long;
mod mirror;
mod page;
pub(crate) mod scenario;
mod world;

use scenario::{Form, Procedure};
use world::{Access, ETCD_3_5, ETCD_3_6, PATIENCE};

use crate::load::runtime;

#[test]
fn etcd_3_6_with_tls_is_exchanged_in_both_directions() {
    scenario::run(ETCD_3_6, Access::Tls, Procedure::Exchange, Form::Short);
}

#[test]
fn etcd_3_5_with_a_password_is_replaced_in_both_directions() {
    scenario::run(ETCD_3_5, Access::Password, Procedure::Join, Form::Short);
}
