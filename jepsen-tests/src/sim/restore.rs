//! The end of a run with backups: the cluster is destroyed, and restored twice from one backup.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use huntlog_client::proto::CommittedEvent;
use huntlog_node::restore::{self, BackupSource, Goal, Replay, RestoreError, Source};
use huntlog_storage::Crash;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::clients::Shared;
use super::kind::WorldKind;
use super::nemesis::NEW;
use super::node::config;
use super::random::Random;
use super::world::World;
use crate::recovery::{Memory, Recovery, RestoredPartition, StepError};

/// The time-out of the clients, and of each of their steps as a whole.
const TIMEOUT: Duration = Duration::from_secs(20);
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
/// The time that retention gets to begin its work on a restored log.
const RETENTION_ROUNDS: Duration = Duration::from_secs(5);

/// A restore's partitions, and its time.
type Restored = (Vec<RestoredPartition>, Option<u64>);

/// The clients' request to replace the cluster by one from this backup, at this time.
type Request = (Arc<Memory>, Option<u64>, oneshot::Sender<Restored>);

/// Judges I22 to I25, and I47. The clients run on the machine `number`. The world's own checks have ended.
pub(super) fn run(world: &mut World, number: u64, recovery: &Arc<Recovery>, mut random: Random) {
    let members = world.members();
    world.common().members.lock().clone_from(&members);
    world.clients.retain(|other, _| *other == number);
    // A late copy of one of the archiver's openings would take the session over from these clients.
    world.run_until(super::request_faults::LATE.end, |_| false);
    let (requests, mut requested) = mpsc::unbounded_channel();
    let ended = Arc::new(Mutex::new(None));
    let clients = Clients {
        recovery: recovery.clone(),
        limits: world.setup.limits.clone(),
        random: Random::new(random.next(), 0),
        requests,
    };
    let result = ended.clone();
    world.run_client(number, move |shared, ip| {
        let run = clients.run(shared, ip);
        run.map(move |outcome| *result.lock() = Some(outcome))
            .boxed()
    });
    let outcome = loop {
        world.run_until(STEP_TIMEOUT, |_| {
            !requested.is_empty() || ended.lock().is_some()
        });
        let Ok((backup, to_time_ms, reply)) = requested.try_recv() else {
            break ended.lock().take().unwrap_or(Err("it does not end".into()));
        };
        match replace_cluster(world, &members, &backup, to_time_ms, &mut random) {
            Ok(restored) => drop(reply.send(restored)),
            Err(error) => break Err(error),
        }
    };
    if world.setup.retention_bytes.is_some() {
        world.run_until(RETENTION_ROUNDS, |_| false);
        world.judge_order_of_deletions();
    }
    world.violations.extend(recovery.violations());
    world
        .violations
        .extend(outcome.err().map(|error| format!("recovery: {error}")));
    world.common().coverage.lock().backups += recovery.counts().1;
}

/// Gives every member an empty disk, and restores to that of the first, which is killed soon after.
fn replace_cluster(
    world: &mut World,
    members: &[u64],
    backup: &Memory,
    to_time_ms: Option<u64>,
    random: &mut Random,
) -> Result<Restored, StepError> {
    world.nodes.clear();
    world.served.restored = NEW.max;
    world.skip_time(random);
    // A restored cluster has no placement, and its log has other members.
    world.setup.kind = WorldKind::Plain;
    world.setup.profiles.clear();
    let config = config(members[0], members, &world.setup);
    let replay = Replay {
        limits: &world.setup.limits,
        config: Some(&config),
        progress: &|_| (),
    };
    let source = [Source::Backup(BackupSource::open(backup)?)];
    let goal = Goal {
        to_time_ms,
        accepts_loss: false,
    };
    let (plan, to_time_ms) = match restore::plan(&source, goal, replay) {
        Err(RestoreError::Time { .. }) => (restore::plan(&source, Goal::default(), replay)?, None),
        planned => (planned?, to_time_ms),
    };
    let disk = world.new_disk(members[0]);
    let storage = disk.open_offline()?;
    restore::write(&source, &plan, replay, &config, &storage)?;
    storage.close()?;
    disk.crash(Crash::Power);

    world.add_node_on(disk, members[0], members, NEW);
    for id in &members[1..] {
        world.add_node(*id, members, NEW);
    }
    world.run_until(Duration::from_millis(random.below(1_000)), |_| false);
    world.crash_node(members[0], Crash::Power);
    world.run_until(Duration::from_millis(random.below(1_000)), |_| false);
    world.start_node(members[0]);

    let mut coverage = world.common().coverage.lock();
    coverage.restores += 1;
    coverage.restores_to_time += u64::from(to_time_ms.is_some());
    coverage.restores_from_snapshot +=
        u64::from(plan.partitions.iter().any(|it| it.first_offset > 0));
    let partitions = serde_json::from_value(serde_json::to_value(plan.partitions)?)?;
    Ok((partitions, to_time_ms))
}

/// Whether each partition's last batch has a later stamp than the earlier events of all partitions.
/// That fails if wrong clocks have put only some partitions' time ahead.
fn are_last_batches_newest(partitions: &[Vec<CommittedEvent>]) -> bool {
    let stamp = |event: &CommittedEvent| event.committed_at.as_ref().map(super::clients::millis);
    let earlier = partitions.iter().filter_map(|events| {
        let last_index = events.last()?.log_index;
        events.iter().rfind(|event| event.log_index < last_index)
    });
    let newest_earlier = earlier.filter_map(stamp).max();
    let mut lasts = partitions.iter().filter_map(|events| events.last());
    lasts.all(|last| stamp(last) > newest_earlier)
}

struct Clients {
    recovery: Arc<Recovery>,
    limits: huntlog_machine::Limits,
    random: Random,
    requests: mpsc::UnboundedSender<Request>,
}

impl Clients {
    async fn run(mut self, shared: Shared, ip: IpAddr) -> Result<(), StepError> {
        let recovery = self.recovery.clone();
        let options = shared.options(TIMEOUT, ip, true, &mut self.random);
        let client = shared.connect_with(None, options.clone());
        let mut old = recovery.start_clients(&client).await?;
        for is_stale in [false, true] {
            let copied = recovery.back_up(&client, &options, is_stale).await;
            copied.map_err(|error| format!("the last backup has failed: {error}"))?;
        }
        let newest = recovery
            .judge_backups(&client, &options, &self.limits)
            .await?;
        let judged = (shared.erased.lock()).hidden("a new backup", &newest.contents());
        shared.judged(judged);
        // No backup has these batches.
        for (partition, producer) in (0..).zip(&old.producers) {
            recovery.append(producer, partition).await?;
        }
        let before = recovery.read(&client).await?;
        let is_stale = self.random.one_in(2);
        let backup = recovery.backup(is_stale);
        // A stale copy counts as complete up to the newest stamp of any partition, as the manual says.
        let can_tell_time = !is_stale || are_last_batches_newest(&before);
        for _ in 0..2 {
            let (reply, restored) = oneshot::channel();
            let to_time_ms = self.draw_time(&before[0]).filter(|_| can_tell_time);
            let request = (backup.clone(), to_time_ms, reply);
            self.requests
                .send(request)
                .map_err(|_| "the world has ended")?;
            let (plan, to_time_ms) = restored.await?;
            let options = shared.options(TIMEOUT, ip, true, &mut self.random);
            let (client, channel) = (shared.connect_with(None, options), shared.channel(ip));
            let plan = (&plan[..], to_time_ms);
            recovery
                .judge_restored(&mut old, plan, &before, &client, channel)
                .await?;
        }
        Ok(())
    }

    /// Returns the time of an event, the millisecond before it, or none.
    fn draw_time(&mut self, events: &[CommittedEvent]) -> Option<u64> {
        let position = usize::try_from(self.random.below(2 * events.len() as u64 + 1)).ok()?;
        let time = events.get(position)?.committed_at?;
        Some(super::clients::millis(&time) - self.random.below(2))
    }
}
