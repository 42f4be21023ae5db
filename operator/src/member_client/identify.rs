//! Asks a process that may belong to another cluster for its IDs.

use api::etcdserverpb as pb;
use http::HeaderValue;
use planner::{ClusterId, MemberId, Unidentified};

use super::{ASK, Error, Members};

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
                self.connections.forget(url);
            }
            unidentified(&error)
        })?;
        Ok((ClusterId(header.cluster_id), MemberId(header.member_id)))
    }

    async fn header(
        &self,
        url: &str,
        token: Option<HeaderValue>,
    ) -> Result<pb::ResponseHeader, Error> {
        let status = self.call(url, "status", ASK).with_token(token).send(pb::StatusRequest {});
        Ok(status.await?.header.unwrap_or_default())
    }
}

fn unidentified(error: &Error) -> Unidentified {
    let text = match error {
        // The caller names the address.
        Error::Unconnected { source, .. } => source.to_string(),
        other => other.to_string(),
    };
    // HTTP/2 keeps only the text of an error of TLS. After the handshake, an alert has Go's words.
    let rejections = ["invalid peer certificate", "received fatal alert", "remote error: tls:"];
    let is_rejected = rejections.iter().any(|rejection| text.contains(rejection));
    let text = text.chars().take(ERROR_CHARS_MAX).collect();
    if is_rejected || error.is_denial() {
        Unidentified::Refused(text)
    } else {
        Unidentified::Silent(text)
    }
}
