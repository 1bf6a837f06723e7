//! A frozen program: what v0.6.0 added.

use huntlog_client::{CallError, Client, event, proto};

pub async fn past(c: &Client, kind: proto::event::Kind) -> Result<(), CallError> {
    let _: proto::Event = event::of_kind("h", "p", kind);
    let _: proto::Event = event::player_visibility_changed("h", "p", true);
    let _: proto::ExpectedRevision = event::expect_state_revision("h", 1_u64);
    let request = proto::GetScoreboardHistoryRequest::default();
    let _: Vec<proto::ScoreboardFrame> = c.scoreboard_history(request).await?;
    let _: proto::WhatIfResponse = c.what_if(proto::WhatIfRequest::default()).await?;
    Ok(())
}
