//! The rest of an amendment that takes several entries. Any leader can compute it from the log (I36).

use std::sync::Arc;
use std::time::Duration;

use huntlog_machine::LOWEST_SERVED_LEVEL;
use huntlog_machine::past::{Form, PastError, Question, replay_bytes};
use huntlog_raft::blocking::DropAside;
use tokio::time::sleep;

use super::entry::{Appended, Appender, Replayed, past_of};
use crate::api::hunts::past::now;
use crate::errors::ApiError;
use crate::limits;
use crate::partition::{
    HistoryElsewhere, LogArchive, Partition, Partitions, Reservation, WriteError, on_fold_thread,
};
use crate::routing::NodeContext;
use crate::telemetry::Condition;

/// The session in which a leader finishes an amendment that has lost its caller.
const SESSION: &str = "huntlog/amendments";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Finishes the amendments in the partitions that this node leads, and warns of all unfinished ones.
pub(crate) async fn finish_amendments(context: Arc<NodeContext>) {
    let warn = async {
        loop {
            sleep(CHECK_INTERVAL).await;
            let first = unfinished(context.partitions()).next();
            let cause = first.map(|(_, hunt)| format!("the hunt {hunt:?} waits for it"));
            (context.health()).set_warning(Condition::AmendmentUnfinished, cause);
        }
    };
    let finish_all = async {
        loop {
            sleep(CHECK_INTERVAL).await;
            for (partition, hunt) in Vec::from_iter(unfinished(context.partitions())) {
                if partition.leader_id() != Some(partition.raft().node_id()) {
                    continue;
                }
                let _turn = partition.folds().wait_to_amend(true).await;
                if let Err(error) = finish(&partition, &hunt, SESSION, |_| {}).await {
                    tracing::warn!(hunt, %error, "an amendment could not be finished yet");
                    sleep(limits::AMENDMENT_RETRY_INTERVAL).await;
                }
            }
        }
    };
    tokio::join!(warn, finish_all);
}

fn unfinished(partitions: &Partitions) -> impl Iterator<Item = (Arc<Partition>, String)> {
    let mut found = Vec::new();
    for partition in partitions.all().values().filter(|it| !it.is_dormant()) {
        let view = partition.replica().machine().view().clone();
        let hunts = view.frozen_hunts().filter(|hunt| hunt.amending().is_some());
        found.extend(hunts.map(|hunt| (partition.clone(), hunt.id().to_owned())));
    }
    found.into_iter()
}

/// Appends what is left of a hunt's amendment, and calls `report` with the events of each entry.
pub(super) async fn finish(
    partition: &Arc<Partition>,
    hunt: &str,
    session: &str,
    report: impl Fn(u64),
) -> Result<(), ApiError> {
    loop {
        let mut _abandon = None;
        let memory = &partition.folds().memory;
        let reservation = Arc::new(Reservation::new(memory.clone()));
        let prepare = |archive: &mut LogArchive| {
            _abandon = Some(archive.abandoned.clone().drop_guard());
            archive.reservation = reservation.clone();
        };
        let mut past = past_of(partition, hunt, prepare).await?;
        let (real, end) = (past.hunt().clone(), now(&past, partition));
        if real.amending().is_none() {
            return Ok(());
        }
        reservation
            .wait_for(replay_bytes(2, memory.size_of(&real)))
            .await;
        let replay = on_fold_thread(move || {
            // During an amendment, every question is about that amendment.
            let question = Question {
                definition: real.definition(),
                form: Form::Repair,
                named: Default::default(),
                overrules: false,
                listed: 0..0,
                level: LOWEST_SERVED_LEVEL,
            };
            let mut comparison = past.begin_comparison(end, &real, &question)?;
            past.advance_comparison(&mut comparison, end, &real)?;
            Ok(DropAside::new(Replayed {
                comparison,
                reservation,
            }))
        });
        let replayed = replay.await.map_err(|_| ApiError::Dropped)?;
        let replayed = or_move_leadership(partition, replayed).await?;

        let mut appender = Appender::open(partition.clone(), replayed, session).await?;
        loop {
            let (hold_max, has_proposed) = (limits::AMENDMENT_HOLD_MAX, false.into());
            match appender
                .append(Arc::new(|_| Ok(())), hold_max, &has_proposed)
                .await?
            {
                Appended::Events { count, .. } => report(count),
                Appended::Conflict => {}
                Appended::Outdated => break,
            }
        }
    }
}

/// Passes on the result of a replay. If this leader lacks the hunt's history, it first hands its leadership
/// to a voter that keeps more, and the error then asks the caller to try there.
pub(super) async fn or_move_leadership<T>(
    partition: &Partition,
    replayed: Result<T, ApiError>,
) -> Result<T, ApiError> {
    if let Err(ApiError::Past(PastError::NotKept { .. })) = replayed
        && let Some(missing) = partition.earliest_offset().await?.checked_sub(1)
        && let HistoryElsewhere::At { id, .. } = partition.history_elsewhere(missing)
        && partition.lead().is_fit_successor(id)
        && partition.lead().transfer(&[id].into()).await.is_ok()
    {
        return Err(WriteError::NoLeader.into());
    }
    replayed
}
