//! An HTTP/1.1 connection that stays open between requests.

use anyhow::{Result, bail};
use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty};
use hyper::Request;
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::net::TcpStream;

pub(crate) struct Connection {
    address: String,
    sender: SendRequest<Empty<Bytes>>,
}

#[derive(Deserialize)]
struct EventsPage {
    events: Vec<IgnoredAny>,
    next: String,
    at_end: bool,
}

impl Connection {
    pub(crate) async fn open(address: &str) -> Result<Self> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let (sender, driver) = handshake(TokioIo::new(socket)).await?;
        tokio::spawn(driver);
        Ok(Self {
            address: address.to_owned(),
            sender,
        })
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }

    /// Returns the unread body of a successful response.
    pub(crate) async fn request(&mut self, path: &str) -> Result<Incoming> {
        let request = Request::get(path)
            .header("host", &self.address)
            .body(Empty::new())?;
        self.sender.ready().await?;
        let (head, body) = self.sender.send_request(request).await?.into_parts();
        if !head.status.is_success() {
            let problem = body.collect().await?.to_bytes();
            bail!(
                "{}: {}",
                head.status,
                String::from_utf8_lossy(&problem).trim()
            );
        }
        Ok(body)
    }

    /// Reads a response to its end, and discards it.
    pub(crate) async fn get(&mut self, path: &str) -> Result<()> {
        let mut body = self.request(path).await?;
        while body.frame().await.transpose()?.is_some() {}
        Ok(())
    }

    /// Reads all pages of the events that match `query`.
    pub(crate) async fn count_events(&mut self, query: &str) -> Result<usize> {
        self.count_events_from(query, 0).await
    }

    pub(crate) async fn count_events_from(&mut self, query: &str, offset: u64) -> Result<usize> {
        let (mut count, mut from) = (0, format!("0:{offset}"));
        loop {
            let body = self
                .request(&format!("/v1/events?{query}&from={from}"))
                .await?;
            let page: EventsPage = serde_json::from_slice(&body.collect().await?.to_bytes())?;
            count += page.events.len();
            if page.at_end {
                return Ok(count);
            }
            from = page.next;
        }
    }
}
