//! A frozen program: what v0.2.0 added.

use huntlog_client::{CallError, Client, Reason, event, proto};

pub async fn upgrade(client: &Client, reason: Reason) -> Result<bool, CallError> {
    let _: proto::Event = event::announced("h", "clue", "text");
    let _: proto::FinalizeUpgradeResponse = client.finalize_upgrade().await?;
    Ok(matches!(reason, Reason::FeatureLevel))
}
