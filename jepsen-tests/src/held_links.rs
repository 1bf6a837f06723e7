//! The fault `held-links`, as the simulation and real runs share it: its schedule, and the client
//! that reads from the deposed leader meanwhile.
//!
//! The leader's links hold their bytes back for longer than an election, and then deliver them in
//! order, each link at its own time. So the old leader gets responses from before it was deposed,
//! one follower's after the other's, and may take them for proof that it still leads.

use std::ops::Range;
use std::time::Duration;

use futures::future::{select_ok, try_join_all};
use huntlog_client::proto::{ErrorReason, GetHuntRequest};
use huntlog_client::{CallError, Client, event};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::values::definition;

const fn millis(range: Range<u64>) -> Range<Duration> {
    Duration::from_millis(range.start)..Duration::from_millis(range.end)
}

/// The time for which only the responses are held, so that the followers acknowledge entries
/// without the leader learning of it.
const RESPONSES_ONLY: Range<Duration> = millis(20..200);
/// The time from then until the first link is released.
const ALL_HELD: Range<Duration> = millis(450..850);
/// The further time for which a link holds the responses to the leader.
const RESPONSES_LATER: Range<Duration> = millis(0..100);
/// The further time for which it holds anything else.
const OTHERS_LATER: Range<Duration> = millis(50..1_500);
/// The interval at which the client asks for the new leader, and reads from the old one.
const PACE: Duration = Duration::from_millis(10);
/// The time after which the client abandons a read. Several are in flight at a time.
const READ_TIMEOUT: Duration = Duration::from_millis(250);
const READERS: u32 = 5;

/// One direction of the connections that one node has opened to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Flow {
    /// The node that has opened the connections, and sends the requests.
    pub dialer: u64,
    /// The node that has accepted them.
    pub listener: u64,
    /// Whether this is the direction of the responses.
    pub responses: bool,
}

/// The times at which flows are held, counted from the fault's beginning.
#[derive(Debug, Clone)]
pub(crate) struct Schedule {
    pub(crate) holds: Vec<(Flow, Range<Duration>)>,
    /// The time for which nothing passes between the leader and the others.
    pub(crate) isolated: Range<Duration>,
    pub(crate) end: Duration,
}

impl Schedule {
    /// Draws a schedule. `within` returns a random time of its range.
    pub(crate) fn draw(
        leader: u64,
        others: &[u64],
        mut within: impl FnMut(&Range<Duration>) -> Duration,
    ) -> Self {
        let from = within(&RESPONSES_ONLY);
        let isolated = from..from + within(&ALL_HELD);
        let mut holds = Vec::new();
        for other in others {
            for (dialer, listener) in [(leader, *other), (*other, leader)] {
                for responses in [true, false] {
                    let during = match responses && dialer == leader {
                        true => Duration::ZERO..isolated.end + within(&RESPONSES_LATER),
                        false => isolated.start..isolated.end + within(&OTHERS_LATER),
                    };
                    let flow = Flow {
                        dialer,
                        listener,
                        responses,
                    };
                    holds.push((flow, during));
                }
            }
        }
        let ends = holds.iter().map(|(_, during)| during.end);
        Self {
            end: ends.max().unwrap_or(isolated.end),
            holds,
            isolated,
        }
    }
}

/// Creates `hunt` at the node of `others` that takes over, and then keeps asking `deposed` for it
/// until `until`. Each client uses one node only. Returns whether the hunt was created in time.
///
/// # Errors
/// When `deposed` answers that the hunt does not exist (I6).
pub(crate) async fn read_from_deposed(
    deposed: &Client,
    others: &[Client],
    hunt: &str,
    until: Instant,
) -> Result<bool, String> {
    if !matches!(timeout_at(until, create(others, hunt)).await, Ok(Some(()))) {
        return Ok(false);
    }
    let request = GetHuntRequest {
        hunt: hunt.to_owned(),
        ..GetHuntRequest::default()
    };
    let read = async |reader| {
        sleep(READ_TIMEOUT * reader / READERS).await;
        while Instant::now() < until {
            match timeout(READ_TIMEOUT, deposed.hunt(request.clone())).await {
                Ok(Err(CallError::Refused(refusal))) if refusal.reason == ErrorReason::NotFound => {
                    return Err(format!(
                        "I6: a deposed leader does not know {hunt}, which was acknowledged before the read"
                    ));
                }
                Ok(Ok(_)) => break,
                Ok(Err(_)) | Err(_) => sleep(PACE).await,
            }
        }
        Ok(())
    };
    try_join_all((0..READERS).map(read)).await?;
    Ok(true)
}

/// Waits until one of `nodes` leads, and creates `hunt` there.
async fn create(nodes: &[Client], hunt: &str) -> Option<()> {
    async fn lead(node: &Client) -> Result<&Client, CallError> {
        loop {
            let status = node.status().await?;
            let mut replicas = status.partitions.iter();
            if replicas.any(|it| (it.partition, it.leader_id) == (node.partition(), status.node_id))
            {
                return Ok(node);
            }
            sleep(PACE).await;
        }
    }
    let first = nodes
        .first()
        .map(|_| nodes.iter().map(lead).map(Box::pin))?;
    let (leader, _) = select_ok(first).await.ok()?;
    let producer = leader.session(hunt).await.ok()?;
    let ticket = producer.append(event::hunt_created(hunt, definition()));
    ticket.await.ok()?.await.ok().map(drop)
}
