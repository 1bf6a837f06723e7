//! `/livez` and `/readyz`.

use axum::{Extension, Json, extract::State, http::StatusCode, response::IntoResponse};
use huntlog_raft::PartitionId;
use serde::Serialize;

use super::Sources;
use super::guard::Trusted;
use crate::telemetry::HealthState;

#[derive(Serialize)]
struct Liveness {
    live: bool,
    /// The cause of the failure; left out while the process is live.
    #[serde(skip_serializing_if = "Option::is_none")]
    failure: Option<String>,
}

#[derive(Serialize)]
struct Readiness {
    ready: bool,
    /// Every reason why the node is not ready.
    reasons: Vec<Reason>,
    /// Warnings and per-partition problems that do not keep the node from serving.
    warnings: Vec<Reason>,
}

#[derive(Serialize)]
struct Reason {
    /// The id of the condition, and of its runbook.
    code: &'static str,
    /// The partition concerned; left out if the reason concerns the whole node.
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<PartitionId>,
    message: String,
}

impl From<HealthState> for Readiness {
    fn from(state: HealthState) -> Self {
        let concerns_node = state.concerns_node();
        let listed = |warnings: bool| {
            let reports = state.reports();
            reports
                .filter(|(condition, partition, _)| {
                    warnings
                        == (state.warnings.contains_key(condition) || !concerns_node(*partition))
                })
                .map(|(condition, partition, message)| Reason {
                    code: condition.row().id,
                    partition,
                    message: message.clone(),
                })
                .collect()
        };
        Self {
            ready: state.is_ready(),
            reasons: listed(false),
            warnings: listed(true),
        }
    }
}

pub(super) async fn livez(
    State(sources): State<Sources>,
    Extension(trusted): Extension<Trusted>,
) -> impl IntoResponse {
    let state = state_for(&sources, trusted);
    let body = Liveness {
        live: state.is_live(),
        failure: state.failure,
    };
    (status(body.live), Json(body))
}

pub(super) async fn readyz(
    State(sources): State<Sources>,
    Extension(trusted): Extension<Trusted>,
) -> impl IntoResponse {
    let body = Readiness::from(state_for(&sources, trusted));
    (status(body.ready), Json(body))
}

/// Returns the node's health. Untrusted callers get only the codes, since the messages name files
/// and identities.
fn state_for(sources: &Sources, Trusted(trusted): Trusted) -> HealthState {
    let mut state = sources.health.state();
    if !trusted {
        let messages = state
            .unready
            .values_mut()
            .chain(state.warnings.values_mut());
        messages.chain(&mut state.failure).for_each(String::clear);
    }
    state
}

fn status(good: bool) -> StatusCode {
    match good {
        true => StatusCode::OK,
        false => StatusCode::SERVICE_UNAVAILABLE,
    }
}
