//! An admitted HTTP request: its calls to the gRPC services, and its response.

use std::sync::Arc;

use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{Extensions, HeaderMap, HeaderValue};
use huntlog_proto::CLUSTER_ID_HEADER;
use huntlog_proto::v1::event_service_client::EventServiceClient;
use huntlog_proto::v1::hunt_service_client::HuntServiceClient;
use tokio::sync::OwnedSemaphorePermit;
use tonic::metadata::MetadataMap;

use super::problem::Problem;
use super::query::Query;
use super::{HttpApi, PortService, Responded, reserve, response};
use crate::errors::{ApiError, Resource};
use crate::limits;
use crate::routing::NodeContext;
use crate::routing::OverHttp;
use crate::transport::{ConnectionInfo, ResponsePath};

pub(super) struct Exchange {
    pub(super) api: Arc<HttpApi>,
    pub(super) connection: ConnectionInfo,
    pub(super) headers: HeaderMap,
    /// The decoded segments of the path that stand for ids.
    pub(super) ids: Vec<String>,
    pub(super) query: Query,
}

impl Exchange {
    pub(super) fn context(&self) -> &NodeContext {
        &self.api.access.context
    }

    pub(super) fn events(&self) -> EventServiceClient<PortService> {
        EventServiceClient::new(self.api.grpc.clone()).max_decoding_message_size(usize::MAX)
    }

    pub(super) fn hunts(&self) -> HuntServiceClient<PortService> {
        HuntServiceClient::new(self.api.grpc.clone()).max_decoding_message_size(usize::MAX)
    }

    /// Returns a gRPC request with the connection and the credentials of this one.
    pub(super) fn request<Q>(&self, message: Q) -> tonic::Request<Q> {
        let mut headers = HeaderMap::new();
        for name in [AUTHORIZATION.as_str(), CLUSTER_ID_HEADER] {
            if let Some(value) = self.headers.get(name) {
                headers.insert(name, value.clone());
            }
        }
        let mut extensions = Extensions::new();
        extensions.insert(self.connection.clone());
        extensions.insert(OverHttp);
        tonic::Request::from_parts(MetadataMap::from_headers(headers), extensions, message)
    }

    /// Returns the value of a header that may be given only once. Python and JavaScript send Latin-1,
    /// and most other clients UTF-8.
    pub(super) fn header(&self, name: &str) -> Result<Option<String>, Problem> {
        let mut values = self.headers.get_all(name).iter();
        let bytes = values.next().map_or(&[][..], HeaderValue::as_bytes);
        if values.next().is_some() {
            return Err(Problem::invalid(name, "give this header once"));
        }
        Ok(match str::from_utf8(bytes) {
            Ok("") => None,
            Ok(text) => Some(text.to_owned()),
            Err(_) => Some(bytes.iter().copied().map(char::from).collect()),
        })
    }

    /// Converts `bytes` of an append to or from JSON. A large conversion would delay Raft's heartbeats
    /// on this thread, and takes many times its size in memory.
    pub(super) async fn convert<T: Send + 'static>(
        &self,
        bytes: usize,
        convert: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Problem> {
        if bytes <= limits::HTTP_SMALL_BYTES_MAX {
            return Ok(convert());
        }
        let permit = self.api.conversions.clone().acquire_owned().await;
        let converted = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            convert()
        });
        converted.await.map_err(|_| ApiError::Dropped.into())
    }

    /// Waits for a turn of the read pool, if converting `bytes` of a read to JSON is long work.
    pub(super) async fn turn_to_convert(
        &self,
        bytes: usize,
    ) -> Result<Option<OwnedSemaphorePermit>, ApiError> {
        let is_large = bytes > limits::HTTP_SMALL_BYTES_MAX;
        self.context().turn_to_respond(is_large).await
    }

    /// Counts `bytes` against the limits on unread responses.
    pub(super) fn count(&self, mut bytes: Vec<u8>, appends: bool) -> Result<Bytes, Problem> {
        bytes.shrink_to_fit();
        let path = ResponsePath {
            connection: self.connection.usage.clone(),
            unsent: self.context().budgets().unsent().clone(),
            appends,
            pages: None,
        };
        let resource = Resource::Responses;
        let counted = path.take_bytes(bytes.into());
        counted.ok_or_else(|| ApiError::TooMuch { resource }.into())
    }

    /// Responds to a read with `message` as JSON.
    pub(super) async fn json<A: prost::Message>(
        &self,
        message: A,
        to_json: impl FnOnce(A) -> Vec<u8>,
    ) -> Responded {
        let bytes = message.encoded_len();
        let _room = reserve(&self.api.waiting_read_bytes, bytes)?;
        let _turn = self.turn_to_convert(bytes).await?;
        let text = self.count(to_json(message), false)?;
        Ok(response("application/json", text))
    }
}
