//! The task that measures the node's memory and disk, and warns when they are short.

use std::sync::Arc;

use huntlog_raft::blocking::spawn_blocking;
use huntlog_validation::room::Shortage;

use crate::limits;
use crate::partition::{Reading, Room};
use crate::telemetry::{Condition, Health, Metrics};

pub(in crate::server) async fn watch_room(room: Arc<Room>, health: Health, metrics: Arc<Metrics>) {
    let mut rounds = tokio::time::interval(limits::ROOM_REVIEW_INTERVAL);
    rounds.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        rounds.tick().await;
        let measured = room.clone();
        let reading = spawn_blocking(move || {
            let reading = measured.measure();
            measured.lend_spare_memory(&reading);
            reading
        });
        let Ok(reading) = reading.await else { continue };

        let gauges = &metrics.node;
        gauges.memory_used_bytes.set(reading.used_bytes);
        gauges.state_bytes.set(reading.state_bytes());
        gauges.past_bytes.set(room.past.used_bytes());
        gauges.past_budget_bytes.set(room.past.budget_bytes());
        if let Some(floor_bytes) = reading.disk_floor() {
            gauges.disk_floor_bytes.set(floor_bytes);
        }

        health.set_warning(Condition::MemoryNearLimit, describe_memory(&reading));
        health.set_warning(Condition::DiskNearlyFull, describe_disk(&reading));
        health.set_warning(Condition::NodeFull, describe_refusals(&reading));
    }
}

fn describe_memory(reading: &Reading) -> Option<String> {
    reading.shortages.memory?;
    Some(format!(
        "{} of {} MiB of memory are in use, and the node is full from {} MiB on",
        reading.used_bytes >> 20,
        reading.memory_bytes()? >> 20,
        reading.memory_ceiling()? >> 20
    ))
}

fn describe_disk(reading: &Reading) -> Option<String> {
    reading.shortages.disk?;
    Some(format!(
        "{} MiB are free on the data directory's disk, and the node is full below {} MiB",
        reading.disk()?.free_bytes >> 20,
        reading.disk_floor()? >> 20
    ))
}

fn describe_refusals(reading: &Reading) -> Option<String> {
    let levels = [
        ("memory", reading.shortages.memory),
        ("disk", reading.shortages.disk),
    ];
    let texts = levels.into_iter().filter_map(|(resource, level)| {
        let consequence = match level? {
            Shortage::Low => return None,
            Shortage::Full => "has no room for growth",
            Shortage::Severe => "has no room for growth or new sessions",
            Shortage::Critical => "has no room for new events or sessions",
            Shortage::Exhausted => "takes no further entries except deletions",
        };
        Some(format!(
            "the node is short of {resource}, and {consequence}"
        ))
    });
    texts.reduce(|first, second| format!("{first}; {second}"))
}
