//! One call to a member, with its deadline, its token and the limit of its response.

use std::time::Duration;

use client::Connection;
use http::HeaderValue;
use prost::Message;

use super::methods::Unary;
use super::{Error, Members};

/// Bytes of one response. A tenant chooses the image of its members and with it their responses,
/// and one operator serves all tenants, so a longer response is an error.
pub(super) const RESPONSE_BYTES_MAX: u64 = 64 << 10;

/// A call that is not sent yet.
pub(crate) struct Call<'a> {
    members: &'a Members,
    url: &'a str,
    /// Its name in errors.
    what: &'static str,
    within: Duration,
    bytes_max: u64,
    token: Option<HeaderValue>,
    metadata: Option<(&'static str, HeaderValue)>,
}

impl Members {
    /// A call with the token of the login, if there is one.
    pub(crate) fn call<'a>(
        &'a self,
        url: &'a str,
        what: &'static str,
        within: Duration,
    ) -> Call<'a> {
        let token = self.login().and_then(|login| login.token(url));
        let bytes_max = RESPONSE_BYTES_MAX;
        Call { members: self, url, what, within, bytes_max, token, metadata: None }
    }
}

impl Call<'_> {
    /// Without a token, the user is that of the operator's certificate.
    pub(crate) fn with_token(self, token: Option<HeaderValue>) -> Self {
        Self { token, ..self }
    }

    /// For a response that may be longer than usual.
    pub(crate) fn with_bytes_max(self, bytes_max: u64) -> Self {
        Self { bytes_max, ..self }
    }

    pub(super) fn with_metadata(self, name: &'static str, value: &str) -> Self {
        Self { metadata: value.parse().ok().map(|value| (name, value)), ..self }
    }

    pub(crate) async fn send<Request: Unary>(
        self,
        request: Request,
    ) -> Result<Request::Response, Error> {
        self.send_to(Request::PATH, &request).await
    }

    pub(super) async fn send_to<Response: Message + Default>(
        self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<Response, Error> {
        self.run(|mut connection| async move { connection.unary(path, request).await }).await
    }

    /// Returns a token of this user.
    pub(crate) async fn log_in(self, user: &str, password: &str) -> Result<HeaderValue, Error> {
        let log_in = |mut connection: Connection| async move {
            let Some(token) = connection.log_in(user, password).await? else {
                let error = api::Error::AuthNotEnabled;
                let text = error.text().to_owned();
                return Err(client::Error::Status { code: error.code() as u32, text });
            };
            token.parse().map_err(|_| client::Error::Broken("the token is not ASCII".to_owned()))
        };
        self.run(log_in).await
    }

    /// The deadline includes the connection and the whole response.
    async fn run<T, F>(self, exchange: impl FnOnce(Connection) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, client::Error>>,
    {
        let Call { members, url, what, within, bytes_max, token, metadata } = self;
        let call = async {
            let connection = members.connections.get(url, members.credentials_for(url)).await;
            let unconnected = |source| Error::Unconnected { what, url: url.to_owned(), source };
            let mut connection = connection.map_err(unconnected)?;
            connection.limit_responses(bytes_max);
            // The member then stops to work on a call that nobody waits for.
            let timeout = format!("{}m", within.as_millis()).parse().expect("digits and a letter");
            connection.set_header("grpc-timeout", timeout);
            for (name, value) in token.map(|token| ("token", token)).into_iter().chain(metadata) {
                connection.set_header(name, value);
            }
            exchange(connection).await.map_err(|error| Error::Refused { what, error })
        };
        tokio::time::timeout(within, call).await.unwrap_or(Err(Error::Silent { what, within }))
    }
}
