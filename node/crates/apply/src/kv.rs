//! Put, delete and range operations in a write transaction.

use api::etcdserverpb::{DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse};
use api::mvccpb::KeyValue;
use lease::{KeyMove, LeaseId, Lessor};
use mvcc::{RangeOptions, ReadView, WriteTxn};

use crate::error::Failure;
use crate::outcome::header;
use crate::results::Results;

/// Checks that the lease of a put exists, and also its key if value or lease are to be kept.
pub(crate) fn check_put(
    view: &dyn ReadView,
    lessor: &Lessor,
    put: &PutRequest,
) -> Result<(), Failure> {
    check_lease(lessor, put)?;
    let prior = prior(view, put)?;
    check_prior(put, prior.as_ref())
}

pub(crate) fn check_lease(lessor: &Lessor, put: &PutRequest) -> Result<(), Failure> {
    if put.lease == 0 || lessor.contains(LeaseId(put.lease)) {
        Ok(())
    } else {
        Err(api::Error::LeaseNotFound.into())
    }
}

pub(crate) fn check_prior(put: &PutRequest, prior: Option<&KeyValue>) -> Result<(), Failure> {
    if (put.ignore_value || put.ignore_lease) && prior.is_none() {
        Err(api::Error::KeyNotFound.into())
    } else {
        Ok(())
    }
}

/// Reads the pair that a put replaces, if it is needed.
pub(crate) fn prior(
    view: &dyn ReadView,
    put: &PutRequest,
) -> Result<Option<KeyValue>, mvcc::Error> {
    if put.ignore_value || put.ignore_lease || put.prev_kv {
        Ok(view.range(&RangeOptions::key(&put.key))?.kvs.pop())
    } else {
        Ok(None)
    }
}

/// Executes a put that has been checked. The caller passes `moves` to the lessor before it ends the
/// transaction.
pub(crate) fn put(
    txn: &mut WriteTxn<'_>,
    moves: &mut Vec<KeyMove>,
    put: &PutRequest,
    prior: Option<KeyValue>,
) -> Result<PutResponse, mvcc::Error> {
    let kept = prior.as_ref();
    let value = kept.filter(|_| put.ignore_value).map_or(&put.value, |kv| &kv.value).clone();
    let lease = kept.filter(|_| put.ignore_lease).map_or(put.lease, |kv| kv.lease);
    let done = txn.put(put.key.clone(), value, lease)?;
    if done.prior_lease != 0 || lease != 0 {
        moves.push(KeyMove {
            key: put.key.clone(),
            from: LeaseId(done.prior_lease),
            to: LeaseId(lease),
        });
    }
    Ok(PutResponse { header: header(done.revision), prev_kv: prior.filter(|_| put.prev_kv) })
}

/// Deletes a range; `moves` is that of [`put`].
pub(crate) fn delete_range(
    txn: &mut WriteTxn<'_>,
    moves: &mut Vec<KeyMove>,
    delete: &DeleteRangeRequest,
    results: &Results,
) -> Result<DeleteRangeResponse, mvcc::Error> {
    let prev_kvs = if delete.prev_kv {
        let options = RangeOptions {
            key: &delete.key,
            end: &delete.range_end,
            meter: Some(results),
            ..RangeOptions::default()
        };
        match txn.range(&options) {
            Err(mvcc::Error::TooLarge) => Vec::new(),
            result => result?.kvs,
        }
    } else {
        Vec::new()
    };
    let deleted = txn.delete_range(&delete.key, &delete.range_end)?;
    for key in deleted.iter().filter(|key| key.lease != 0) {
        moves.push(KeyMove { key: key.key.clone(), from: LeaseId(key.lease), to: LeaseId::NONE });
    }
    Ok(DeleteRangeResponse {
        header: header(txn.revision()),
        deleted: deleted.len() as i64,
        prev_kvs,
    })
}
