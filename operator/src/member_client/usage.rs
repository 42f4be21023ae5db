//! Asks a member what fills its database.

use tonic_prost::ProstCodec;
use usage::{Report, Request};

use super::{ASK, Error, Members, Token, answer, bounded};

/// A report has up to a thousand prefixes.
const REPORT_BYTES_MAX: usize = 1 << 20;

/// A small database is scanned within this time; the scan of a large one serves a later reconcile.
const SCAN_WAIT_MS: u32 = 500;

impl Members {
    /// The three largest prefixes as a phrase; `None` if the member has not returned any.
    pub(crate) async fn largest_prefixes(&self, url: &str) -> Option<String> {
        let report = self.logged_in(url, || self.space(url)).await.ok()?;
        report.space?.largest_prefixes()
    }

    async fn space(&self, url: &str) -> Result<Report, Error> {
        let token = Token(self.login.as_ref().and_then(|login| login.token(url)));
        let service = super::Authorized::new(self.channel(url)?, token);
        let mut client =
            tonic::client::Grpc::new(service).max_decoding_message_size(REPORT_BYTES_MAX);
        let request = Request { window_seconds: 0, wants_space: true, wait_ms: SCAN_WAIT_MS };
        let call = async {
            let ready = client.ready().await;
            ready.map_err(|error| tonic::Status::unavailable(error.to_string()))?;
            let path = http::uri::PathAndQuery::from_static(usage::METHOD);
            client.unary(bounded(request, ASK), path, ProstCodec::default()).await
        };
        answer("usage", ASK, call).await
    }
}
