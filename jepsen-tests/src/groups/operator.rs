//! The operator: creates the group, interferes under faults, and finishes the run.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use huntlog_client::proto::control_group_request::Action;
use huntlog_client::{Client, narrow_filter_in, proto};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::sleep;

use super::journal::{FinalState, Note};
use super::{GROUP, PLAYERS, Scenario};
use crate::changes::{Effect, is_not_applied, record_change, record_sighting};

const PAUSE: Duration = Duration::from_millis(300);
/// The lowest `max_in_flight` that [`Scenario::tune`] sets. It is too high to hold a worker back.
const TUNED_MIN: u32 = 2_048;

impl Scenario {
    /// Operates the group until the run is finished. Whatever fails is tried again.
    pub(crate) async fn operate(&self, client: Client, seed: u64) {
        let mut random = SmallRng::seed_from_u64(seed);
        while !*self.is_created.borrow()
            && self
                .set_up(&client, &format!("set-up-{seed:x}"))
                .await
                .is_none()
        {
            sleep(PAUSE).await;
        }
        while !self.is_finished() {
            sleep(PAUSE.mul_f64(random.random_range(0.5..3.0))).await;
            let is_healed = self.is_healed();
            let Some(states) = self.look(&client).await else {
                continue;
            };
            // A pool's hunts can be created once the group covers its partitions.
            let total = self.layout.total();
            let is_whole = states.len() == total as usize
                && self
                    .create_hunts(&client, &format!("set-up-{seed:x}"), total)
                    .await
                    .is_some();
            let is_idle = |state: &proto::GroupPartition| {
                state.parked_events == 0 && state.lag.is_some_and(|lag| lag.events == 0)
            };
            if is_healed && is_whole && states.iter().all(is_idle) {
                self.final_state
                    .send_replace(self.read_log(&client, &states).await);
            } else if is_healed || random.random_ratio(1, 2) {
                self.clear_up(&client, &states).await;
            } else if random.random_ratio(1, 4) {
                control(&client, Action::Pause(())).await;
                sleep(PAUSE).await;
                control(&client, Action::Resume(())).await;
            } else if random.random_ratio(1, 3) {
                let hunt = self.draw_hunt(&mut random).to_owned();
                let by_player = self.policy.ordering() == proto::KeyOrdering::Player;
                let player = if by_player {
                    format!("player-{}", random.random_range(0..PLAYERS))
                } else {
                    String::new()
                };
                control(&client, Action::Hold(proto::GroupKey { hunt, player })).await;
            }
        }
    }

    /// Changes the group's policy again and again until the faults are over. After an error it
    /// waits to see the policy, so that the history shows whether the error was true (I10).
    pub(crate) async fn tune(&self, client: Client) {
        let key = |max_in_flight| Effect::MaxInFlight(max_in_flight).key();
        let mut is_in_doubt = false;
        while !self.is_healed() || is_in_doubt {
            sleep(PAUSE / 2).await;
            if is_in_doubt {
                let Some(policy) = policy_of(&client).await else {
                    continue;
                };
                if policy.max_in_flight >= TUNED_MIN {
                    record_sighting(&self.recorder, &key(policy.max_in_flight));
                }
                is_in_doubt = false;
            } else if *self.is_created.borrow() {
                let max_in_flight = TUNED_MIN + self.tunings.fetch_add(1, Relaxed) % TUNED_MIN;
                let update = client.update_group(proto::UpdateGroupRequest {
                    group: GROUP.to_owned(),
                    policy: Some(proto::GroupPolicy {
                        max_in_flight,
                        ..self.policy.clone()
                    }),
                    partitions: Vec::new(),
                });
                let updated = record_change(&self.recorder, &key(max_in_flight), update).await;
                is_in_doubt = updated.is_err_and(|error| is_not_applied(&error));
            }
        }
    }

    /// Returns the group's state in every partition, and notes it.
    async fn look(&self, client: &Client) -> Option<Vec<proto::GroupPartition>> {
        let asked = self.journal.lock().len();
        let group = client
            .get_group(proto::GetGroupRequest {
                group: GROUP.to_owned(),
                ..Default::default()
            })
            .await
            .ok()?;
        for state in &group.partitions {
            self.note(Note::Seen {
                asked,
                state: state.clone(),
            });
        }
        Some(group.partitions).filter(|states| states.len() >= self.layout.original as usize)
    }

    /// Resumes the group, releases its held keys, and replays its parked events.
    async fn clear_up(&self, client: &Client, states: &[proto::GroupPartition]) -> Option<()> {
        if states.iter().any(|state| state.paused.is_some()) {
            control(client, Action::Resume(())).await;
        }
        for (partition, _) in (0..).zip(states).filter(|(_, state)| state.held_keys > 0) {
            let request = proto::ListKeysRequest {
                group: GROUP.to_owned(),
                partition,
                ..Default::default()
            };
            let keys = client.list_keys(request).await.ok()?.keys.into_iter();
            for key in keys
                .filter(|status| status.held)
                .filter_map(|status| status.key)
            {
                self.note(Note::Release {
                    hunt: key.hunt.clone(),
                    player: key.player.clone(),
                });
                control(client, Action::Release(key)).await;
            }
        }
        if states.iter().any(|state| state.parked_events > 0) {
            control(client, Action::Replay(proto::ParkedSelection::default())).await;
        }
        Some(())
    }

    async fn read_log(
        &self,
        client: &Client,
        states: &[proto::GroupPartition],
    ) -> Option<FinalState> {
        let whole = proto::Filter {
            hunts: self.hunts.clone(),
            ..Default::default()
        };
        let indexed = proto::Filter {
            effects: vec![proto::EffectType::AnswerWrong.into()],
            ..whole.clone()
        };
        let mut final_state = FinalState::default();
        for as_of in states.iter().filter_map(|state| state.as_of) {
            for filter in [&whole, &indexed] {
                let request = proto::ReadRequest {
                    filter: narrow_filter_in(filter, as_of.partition, &self.layout),
                    ..Default::default()
                };
                let mut reader = client.at(as_of.partition).read(request);
                while let Some(event) = reader
                    .next()
                    .await
                    .ok()?
                    .filter(|event| event.offset < as_of.offset)
                {
                    match filter.effects.is_empty() {
                        true => final_state.log.push(event),
                        false => final_state.by_index.push((event.partition, event.offset)),
                    }
                }
            }
        }
        Some(final_state)
    }
}

async fn policy_of(client: &Client) -> Option<proto::GroupPolicy> {
    let request = proto::GetGroupRequest {
        group: GROUP.to_owned(),
        ..Default::default()
    };
    client.get_group(request).await.ok()?.policy
}

async fn control(client: &Client, action: Action) {
    let request = proto::ControlGroupRequest {
        group: GROUP.to_owned(),
        action: Some(action),
        ..Default::default()
    };
    // The next look at the group shows what came of it.
    let _ = client.control_group(request).await;
}
