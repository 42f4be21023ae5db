//! Asks a process that may belong to another cluster for its IDs.

use std::error::Error as _;

use api::etcdserverpb as pb;
use api::etcdserverpb::maintenance_client::MaintenanceClient;
use planner::{ClusterId, MemberId, Unidentified};
use tonic::metadata::AsciiMetadataValue;

use super::{ANSWER_BYTES_MAX, ASK, Error, Members, Token, answer, bounded};

/// Characters of an error that are kept. The process chooses the text, and it goes into the status.
const ERROR_CHARS_MAX: usize = 240;

impl Members {
    /// The IDs of the process at `url`, whose certificate has one of `hosts` or the cluster's name.
    ///
    /// It is asked without a token. If it denies that and `member_url` returns a URL, it gets the
    /// token of that member. It never gets the password.
    pub(crate) async fn identify(
        &self,
        url: &str,
        hosts: &[String],
        member_url: impl Future<Output = Option<&str>>,
    ) -> Result<(ClusterId, MemberId), Unidentified> {
        let credentials = self.credentials.clone().map(|credentials| credentials.and_hosts(hosts));
        let client = Self { credentials, ..self.clone() };
        let mut result = client.header(url, None).await;
        if result.as_ref().is_err_and(Error::is_denial)
            && let Some(login) = self.login()
            && let Some(member_url) = member_url.await
        {
            // This renews a token that has expired.
            let _ = self.ask(member_url).await;
            result = client.header(url, login.token(member_url)).await;
        }
        let header = result.map_err(|error| {
            if !error.is_denial() {
                self.forget(url);
            }
            unidentified(&error)
        })?;
        Ok((ClusterId(header.cluster_id), MemberId(header.member_id)))
    }

    async fn header(
        &self,
        url: &str,
        token: Option<AsciiMetadataValue>,
    ) -> Result<pb::ResponseHeader, Error> {
        let client = MaintenanceClient::with_interceptor(self.channel(url)?, Token(token));
        let mut client = client.max_decoding_message_size(ANSWER_BYTES_MAX);
        let status = client.status(bounded(pb::StatusRequest {}, ASK));
        Ok(answer("status", ASK, status).await?.header.unwrap_or_default())
    }
}

fn unidentified(error: &Error) -> Unidentified {
    // The error of a connection is the last of its causes.
    let cause = match error {
        Error::Refused { status, .. } => {
            std::iter::successors(status.source(), |&cause| cause.source()).last()
        }
        _ => None,
    };
    let text = cause.map_or_else(|| error.to_string(), ToString::to_string);
    // HTTP/2 keeps only the text of an error of TLS.
    let rejections = ["invalid peer certificate", "received fatal alert"];
    let is_rejected = rejections.iter().any(|rejection| text.contains(rejection));
    let text = text.chars().take(ERROR_CHARS_MAX).collect();
    if is_rejected || error.is_denial() {
        Unidentified::Refused(text)
    } else {
        Unidentified::Silent(text)
    }
}
