//! The reasons why a hunt's public view cannot be read.

use huntlog_client::CallError;

#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("this node cannot confirm the public view; upgrade the nodes")]
    NotPublic,
}
