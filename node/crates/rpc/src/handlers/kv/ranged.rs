//! The response to a range, whose pairs may still be in the database.

use api::etcdserverpb as pb;
use bytes::{Buf, BufMut};
use mvcc::{Listing, Meter, Mvcc, RangeOptions};
use prost::encoding::{DecodeContext, WireType};
use prost::{DecodeError, Message};
use server::reconfig_check::digest::Digest;

use crate::call::handled::{Handled, at_revision};

/// It is encoded as a [`pb::RangeResponse`], with the fields in their usual order.
#[derive(Debug)]
pub(crate) struct Ranged {
    /// Only the header, if there is a listing.
    pub response: pb::RangeResponse,
    listing: Option<Listing>,
}

impl From<pb::RangeResponse> for Ranged {
    fn from(response: pb::RangeResponse) -> Ranged {
        let listing = None;
        Ranged { response, listing }
    }
}

impl Ranged {
    /// For a request that [`Listing::answers`].
    pub(super) fn list(
        mvcc: &Mvcc,
        request: &pb::RangeRequest,
        meter: &dyn Meter,
    ) -> Result<Ranged, mvcc::Error> {
        let (listing, revision) = mvcc.list(&RangeOptions {
            key: &request.key,
            end: &request.range_end,
            revision: request.revision,
            meter: Some(meter),
            ..RangeOptions::default()
        })?;
        let mut response = pb::RangeResponse::default();
        response.header.get_or_insert_default().revision = revision;
        let listing = Some(listing);
        Ok(Ranged { response, listing })
    }

    /// The number of pairs in the response.
    pub(super) fn pairs(&self) -> usize {
        let listed = self.listing.as_ref().map_or(0, Listing::count);
        self.response.kvs.len() + listed
    }
}

impl Handled for Ranged {
    type Message = Self;

    fn outcome(&self) -> audit::Outcome<'_> {
        at_revision(&self.response.header)
    }

    fn into_message(self) -> (Self, Option<Digest>) {
        (self, None)
    }
}

/// The fields after the pairs.
fn end(listing: &Listing) -> pb::RangeResponse {
    pb::RangeResponse { count: listing.count() as i64, ..Default::default() }
}

impl Message for Ranged {
    fn encode_raw(&self, buffer: &mut impl BufMut) {
        self.response.encode_raw(buffer);
        if let Some(listing) = &self.listing {
            listing.encode(buffer, server::give_way);
            end(listing).encode_raw(buffer);
        }
    }

    fn encoded_len(&self) -> usize {
        let rest =
            self.listing.as_ref().map(|listing| listing.encoded_len() + end(listing).encoded_len());
        self.response.encoded_len() + rest.unwrap_or(0)
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buffer: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        self.response.merge_field(tag, wire_type, buffer, context)
    }

    fn clear(&mut self) {
        *self = pb::RangeResponse::default().into();
    }
}
