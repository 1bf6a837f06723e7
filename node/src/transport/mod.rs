//! The path from a socket to a handler: accepting connections, TLS, and the layers around the
//! gRPC services.

mod accept;
mod access_layer;
mod browser;
mod handlers;
mod handshake;
mod info;
mod large_requests;
mod movable;
mod page_body;
mod requests;
mod rpc_layer;
mod serve;
mod sniff;
mod timer;

pub(crate) use accept::{Acceptor, Connection};
pub(crate) use access_layer::AccessLayer;
pub(crate) use browser::{is_foreign, is_known_host};
pub(crate) use handlers::handlers;
pub(crate) use handshake::secure_dialer;
pub(crate) use info::ConnectionInfo;
pub(crate) use large_requests::RequestStream;
pub(crate) use movable::move_to_read_pool;
pub(crate) use page_body::{MESSAGE_PREFIX_BYTES, NoPages, attach_pages, with_prefix};
pub(crate) use requests::RequestsLayer;
pub(crate) use rpc_layer::{ResponsePath, RpcLayer, named_fault};
pub(crate) use serve::{HttpServer, PortService, with_read_pool};
pub(crate) use sniff::connections;
