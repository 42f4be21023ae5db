//! Load through the JSON gateway, sent as its clients do: HTTP/1.1 on connections that stay open.

use std::cell::RefCell;
use std::fmt::Display;

use anyhow::{Result, ensure};
use bytes::Bytes;
use client::Error;
use connect::{Failure, Target};
use http::{Request, header};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use serde_json::Value;

use crate::load::{self, Access, Client, Done, Outcome, Plan, REOPEN_PAUSE};

/// Posts to `/v3/PATH`; `body` returns the JSON of the request with a number.
pub fn post(
    plan: &Plan,
    name: &'static str,
    path: &str,
    body: impl FnMut(u64) -> Bytes,
    show: bool,
) -> Result<Outcome> {
    ensure!(!plan.endpoints.is_empty(), "--endpoints is empty, expected host:port");
    let body = RefCell::new(body);
    let access = &plan.access;
    load::runtime()?.block_on(async {
        let mut heads = Vec::new();
        for endpoint in &plan.endpoints {
            let head = head(access, endpoint, path).await;
            heads.push((endpoint, head.map_err(|error| Failure::new(endpoint, &error))?));
        }
        let mut clients = Vec::new();
        for (endpoint, head) in heads.iter().cycle().take(plan.clients) {
            let sender = open(endpoint, &access.target).await;
            clients.push(JsonClient {
                endpoint,
                access,
                path,
                head: head.clone(),
                body: &body,
                sender: sender.map_err(|error| Failure::new(endpoint, &error))?,
            });
        }
        load::measure(plan, Outcome::new(name, &[name]), clients, show).await
    })
}

/// The request without its body, with a token of this endpoint if there is a user.
async fn head(access: &Access, endpoint: &str, path: &str) -> Result<Request<()>, Error> {
    let mut head = Request::post(format!("/v3/{path}"))
        .header(header::HOST, endpoint.trim_start_matches("https://"))
        .header(header::CONTENT_TYPE, "application/json");
    // Without a user, the endpoint need not serve gRPC.
    if access.target.has_credentials()
        && let (_, Some(token)) = access.log_in(endpoint).await?
    {
        head = head.header(header::AUTHORIZATION, token);
    }
    let invalid = |error| Error::Broken(format!("invalid endpoint or token: {error}"));
    head.body(()).map_err(invalid)
}

async fn open(endpoint: &str, target: &Target) -> Result<SendRequest<Full<Bytes>>, Error> {
    let failed =
        |error: &dyn Display| Error::Broken(format!("cannot connect to {endpoint}: {error}"));
    let socket = target.security.connect_http1(endpoint);
    let socket = tokio::time::timeout(target.dial_timeout, socket).await;
    let socket = socket.map_err(|error| failed(&error))?;
    let socket = socket.map_err(|error| failed(&error))?;
    let opened = http1::handshake(TokioIo::new(socket)).await;
    let (sender, driver) = opened.map_err(|error| failed(&error))?;
    // If the driver ends, the next request returns an error.
    tokio::spawn(driver);
    Ok(sender)
}

struct JsonClient<'a, B> {
    endpoint: &'a str,
    access: &'a Access,
    path: &'a str,
    head: Request<()>,
    body: &'a RefCell<B>,
    sender: SendRequest<Full<Bytes>>,
}

impl<B: FnMut(u64) -> Bytes> Client for JsonClient<'_, B> {
    async fn operate(&mut self, number: u64) -> Result<Done, Error> {
        let broken = |error: hyper::Error| Error::Broken(format!("no response: {error}"));
        let body = (self.body.borrow_mut())(number);
        let request = self.head.clone().map(|()| Full::new(body));
        self.sender.ready().await.map_err(broken)?;
        let response = self.sender.send_request(request).await.map_err(broken)?;
        let status = response.status();
        let mut body = response.into_body();
        if status.is_success() {
            // Keeping a response of a gigabyte would take longer than the member needs for it.
            let mut bytes = 0;
            while let Some(frame) = body.frame().await {
                bytes += frame.map_err(broken)?.data_ref().map_or(0, Bytes::len) as u64;
            }
            return Ok(Done { kind: 0, bytes });
        }
        let body = body.collect().await.map_err(broken)?.to_bytes();
        let error: Value = serde_json::from_slice(&body).unwrap_or_default();
        let code = error["code"].as_u64().and_then(|code| code.try_into().ok());
        Err(match (code, error["message"].as_str()) {
            (Some(code), Some(text)) => Error::Status { code, text: text.to_owned() },
            _ => Error::Broken(format!("HTTP status {status}, expected 200")),
        })
    }

    async fn reopen(&mut self) {
        let opened = async {
            self.head = head(self.access, self.endpoint, self.path).await?;
            open(self.endpoint, &self.access.target).await
        };
        match opened.await {
            Ok(sender) => self.sender = sender,
            Err(_) => tokio::time::sleep(REOPEN_PAUSE).await,
        }
    }
}
