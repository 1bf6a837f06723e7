//! The description of one route.

use futures::future::BoxFuture;
use http::Method;
use tonic::body::Body;

use super::Responded;
use super::exchange::Exchange;
use super::query::Parameter;
use crate::telemetry;

pub(super) struct Route {
    pub(super) method: Method,
    /// The path, with `{name}` for a segment that is an id.
    pub(super) path: &'static str,
    pub(super) name: &'static str,
    pub(super) summary: &'static str,
    /// The gRPC method whose rights the route needs.
    pub(super) rpc: &'static str,
    pub(super) parameters: &'static [Parameter],
    pub(super) handler: fn(Exchange, &mut Body) -> BoxFuture<'_, Responded>,
}

impl Route {
    pub(super) fn rpc(&self) -> telemetry::Method {
        telemetry::Method::from_path(self.rpc)
    }
}
