//! The check of a database that a leader sends.

use backend::View;
use lease::Lessor;
use membership::{MemberId, Membership};

use crate::{Alarms, Fatal};

/// Checks everything that [`Applier::replace`](crate::Applier::replace) reads except the index, and
/// returns the membership.
///
/// A member gives up its own database only for one that it can use: the file of a healthy
/// leader may be damaged too.
///
/// # Errors
/// The error with which the member would have to stop if it had installed the database.
pub fn check_database(view: &View, lease_config: lease::Config) -> Result<Membership, Fatal> {
    membership::store::check_schema(view)?;
    auth::check_database(view)?;
    Lessor::load(view, lease_config)?;
    Alarms::load(view)?;
    Ok(Membership::load(view, 0, MemberId(0), 0)?)
}
