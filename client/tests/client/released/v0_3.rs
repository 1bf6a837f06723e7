//! A frozen program: what v0.3.0 added or changed.

use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use huntlog_client::proto::{self, ErrorReason};
use huntlog_client::{CallError, Client, ClientOptions, ConfigError, Reason, Refusal, Tls, Token};
use huntlog_client::{limits, sequencer::Sequencer};

pub fn secure(own: Option<(PathBuf, PathBuf)>) -> Result<ClientOptions, ConfigError> {
    let (tls, token): (Tls, Token) = (Tls::from_files("ca.pem", own)?, Token::new("t")?);
    let _: &(dyn Debug + Send + Sync) = &(tls.clone(), token.clone());
    Ok(ClientOptions {
        tls: Some(tls),
        token: Some(token),
        ..Default::default()
    })
}

pub fn errors(reason: &Reason, file: huntlog_tls::FileError, endpoint: String) -> Option<&str> {
    let _: [ConfigError; 2] = [ConfigError::Tls(file.clone()), ConfigError::from(file)];
    let _ = ConfigError::TokenInTheClear { endpoint };
    let _ = (ConfigError::InvalidToken, Reason::TlsRefused);
    let _: bool = Reason::from(ErrorReason::Quota) == ErrorReason::Forbidden;
    let _: Option<ErrorReason> = ErrorReason::named("QUOTA");
    match reason {
        Reason::Known(ErrorReason::NoLeader) => None,
        Reason::Known(known) => Some(known.name()),
        _ => None,
    }
}

pub async fn operate(c: &Client, node: proto::NodeAddress) -> Result<(), CallError> {
    let _: proto::AddMemberResponse = c.add_member(node, false).await?;
    let _: proto::AcceptTimeResponse = c.accept_time(prost_types::Timestamp::default()).await?;
    let _: proto::ListAuditLinesResponse = c.audit_lines(1_u32).await?;
    let _: proto::DescribeHostResponse = c.describe_host().await?;
    let _: proto::GetDiagnosticsResponse = c.diagnostics().await?;
    let _: proto::ListLogLinesResponse = c.log_lines(proto::ListLogLinesRequest::default()).await?;
    let _: proto::ReloadNodeResponse = c.reload_node().await?;
    Ok(())
}

pub fn rest(sequencer: &mut Sequencer<u8, i8>, refusal: Arc<Refusal>) {
    sequencer.stream_refused(refusal);
    let _: [usize; 3] = [limits::ANSWER_BYTES, limits::HUNT_CLUES, limits::TEXT_BYTES];
    let _: [usize; 2] = [limits::DEFINITION_BYTES, limits::LOGGED_BATCH_BYTES];
    let _: (Duration, u32) = limits::STREAM_DOUBT_AGAIN;
}
