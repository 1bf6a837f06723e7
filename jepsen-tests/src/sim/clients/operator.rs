//! The operator sets up the hunts, and then runs admin commands ("orders") on the cluster.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use huntlog_client::proto::{Event, HuntDefinition, NodeAddress, Treasure};
use huntlog_client::{AppendError, CallError, Client, event};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::claimer::player;
use super::{Phase, Program, Shared};
use crate::changes::{Effect, is_not_applied, record_change, record_sighting};
use crate::history::Phase as FaultPhase;
use crate::sim::faults::Fault;
use crate::sim::invariants::REPLICAS;
use crate::sim::node::{client_address, peer_address};
use crate::sim::random::Random;
use crate::values;

/// The pause before a command that has to succeed is repeated.
const AGAIN: Duration = Duration::from_millis(250);

/// An admin command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::sim) enum Order {
    TransferLeader,
    Snapshot { node: u64 },
    Drain { node: u64, undo: bool },
    Add { node: u64 },
    Promote { node: u64 },
    Remove { node: u64 },
    Place { heal_after: Duration },
    Finalize,
}

pub(in crate::sim) struct Operator {
    pub(in crate::sim) keys: u64,
    /// The number of times each treasure can be won.
    pub(in crate::sim) limits: Vec<u64>,
    pub(in crate::sim) players: u64,
    pub(in crate::sim) state: Mutex<State>,
    pub(in crate::sim) ordered: Notify,
}

pub(in crate::sim) struct State {
    random: Random,
    set_up: bool,
    pub(in crate::sim) orders: Vec<Order>,
    pub(in crate::sim) busy: bool,
    /// Nodes that are known to be added.
    pub(in crate::sim) added: BTreeSet<u64>,
    /// Nodes whose removal was requested.
    pub(in crate::sim) removals: BTreeSet<u64>,
    /// Nodes that are known to be removed.
    pub(in crate::sim) removed: BTreeSet<u64>,
    /// Whether an order that changes the members is being carried out.
    changing: bool,
    drained: BTreeSet<u64>,
    /// The number of pending orders to finalize an upgrade.
    to_finalize: u64,
}

impl State {
    pub(in crate::sim) fn new(random: Random) -> Self {
        Self {
            random,
            set_up: false,
            orders: Vec::new(),
            busy: false,
            added: BTreeSet::new(),
            removals: BTreeSet::new(),
            removed: BTreeSet::new(),
            changing: false,
            drained: BTreeSet::new(),
            to_finalize: 0,
        }
    }
}

impl Order {
    /// Names the order's effect, if it lasts and nothing but such an order brings it about.
    fn effect(&self) -> Option<String> {
        match self {
            Self::Add { node } => Some(Effect::Added(*node).key()),
            Self::Remove { node } => Some(Effect::Removed(*node).key()),
            Self::Place { .. } => Some(Effect::Placed.key()),
            // With placement the cluster promotes by itself, and an old cluster raises its own level.
            Self::Promote { .. } | Self::Finalize => None,
            Self::TransferLeader | Self::Snapshot { .. } | Self::Drain { .. } => None,
        }
    }

    /// Returns whether the cluster shows the order's [effect](Self::effect).
    async fn is_in_effect(&self, client: &Client) -> bool {
        match self {
            Self::Add { node } => client
                .members()
                .await
                .is_ok_and(|list| list.members.iter().any(|member| member.node_id == *node)),
            Self::Remove { node } => {
                let list = client.members().await;
                list.is_ok_and(|list| list.retired_node_ids.contains(node))
            }
            Self::Place { .. } => {
                let status = client.status().await;
                status.is_ok_and(|status| status.placement_replicas > 0)
            }
            _ => false,
        }
    }

    fn changes_members(&self) -> bool {
        matches!(
            self,
            Self::Add { .. } | Self::Promote { .. } | Self::Remove { .. } | Self::Place { .. }
        )
    }
}

impl Operator {
    /// Returns true if no membership change is queued or in progress.
    pub(in crate::sim) fn leaves_members(&self) -> bool {
        let state = self.state.lock();
        !state.changing && !state.orders.iter().any(Order::changes_members)
    }

    /// Returns whether every order to finalize an upgrade has been carried out.
    pub(in crate::sim) fn is_finalized(&self) -> bool {
        self.state.lock().to_finalize == 0
    }

    pub(in crate::sim) fn is_set_up(&self) -> bool {
        self.state.lock().set_up
    }

    pub(in crate::sim) fn order(&self, order: Order) {
        let mut state = self.state.lock();
        state.to_finalize += u64::from(order == Order::Finalize);
        state.orders.push(order);
        drop(state);
        self.ordered.notify_one();
    }

    /// Returns the batches that set up the hunts, before the workload begins.
    fn setup(&self, shared: &Shared) -> Vec<Vec<Event>> {
        let logs = (0..self.keys).map(|index| {
            let created = event::hunt_created(&shared.log_key(index), values::definition());
            vec![created]
        });
        let claims = self.limits.iter().enumerate().map(|(index, limit)| {
            let chest = Treasure {
                id: "chest".to_owned(),
                limit: u32::try_from(*limit).expect("a few"),
                ..Treasure::default()
            };
            let definition = HuntDefinition {
                treasures: vec![chest],
                ..values::definition()
            };
            let key = shared.claim_key(index as u64);
            let mut events = vec![
                event::hunt_created(&key, definition),
                event::hunt_opened(&key),
            ];
            let names = (0..self.players).map(player);
            events.extend(names.map(|name| event::player_registered(&key, &name, "")));
            events.push(event::hunt_started(&key));
            events
        });
        logs.chain(claims).collect()
    }

    /// Adds the pool, at some time during the faults. The operators of all its partitions do so.
    async fn add_pool(&self, client: &Client, shared: &Shared) {
        let delay = Duration::from_millis(self.state.lock().random.below(6_000));
        tokio::time::sleep(delay).await;
        let pool = &shared.layout.pools[0];
        // Without force, any node that does not respond would stop it.
        while let Err(error) = client.add_pool(&pool.name, pool.count, true).await {
            tracing::info!(%error, "the pool is not added yet");
            shared.judge_call(&error);
            tokio::time::sleep(AGAIN).await;
        }
    }

    /// Creates the hunts. It can be repeated, because a second creation is rejected.
    async fn set_up(&self, client: &Client, shared: &Shared) -> Result<(), AppendError> {
        let mut name = "operator".to_owned();
        let producer = loop {
            match client.session(&name).await {
                Ok(producer) => break producer,
                Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            }
            // The next attempt uses another name. The failed request may still arrive
            // later, and would fence a session of the same name.
            name.push('+');
        };
        for events in self.setup(shared) {
            producer.append_batch(events).await?.await?;
        }
        self.state.lock().set_up = true;
        shared.is_open.store(true, Ordering::Relaxed);
        Ok(())
    }

    async fn carry_out(&self, client: &Client, shared: &Shared, ip: IpAddr, order: Order) {
        let partition = shared.partition;
        let sending = self.send(client, shared, ip, &order);
        let done = match order.effect() {
            Some(effect) => record_change(&shared.recorder, &effect, sending).await,
            None => sending.await,
        };
        if done.as_ref().is_err_and(is_not_applied) && order.is_in_effect(client).await {
            record_sighting(&shared.recorder, &order.effect().expect("it has one"));
        }
        match done {
            Ok(()) => {
                tracing::info!(?order, partition, "done");
                self.note_done(shared, &order);
            }
            Err(error) => {
                tracing::info!(?order, %error, "not done");
                // A removal outlasts its call, so only a success tells which members there will be.
                if shared.kind.is_placed() && order.changes_members() {
                    tokio::time::sleep(AGAIN).await;
                    self.order(order);
                }
            }
        }
    }

    async fn send(
        &self,
        client: &Client,
        shared: &Shared,
        ip: IpAddr,
        order: &Order,
    ) -> Result<(), CallError> {
        match order {
            Order::TransferLeader => client.transfer_leader(0).await.map(drop),
            Order::Snapshot { node } => {
                let one = shared.connect(ip, Some(*node), &mut self.state.lock().random);
                one.take_snapshot().await.map(drop)
            }
            Order::Drain { node, undo } => {
                let one = shared.connect(ip, Some(*node), &mut self.state.lock().random);
                one.drain_node(*undo).await.map(drop)
            }
            Order::Add { node } => {
                let address = NodeAddress {
                    node_id: *node,
                    peer_address: peer_address(*node),
                    client_address: client_address(*node),
                };
                client.add_member(address, false).await.map(drop)
            }
            Order::Promote { node } => client.promote_member(*node, false).await.map(drop),
            Order::Remove { node } => {
                self.state.lock().removals.insert(*node);
                client.remove_member(*node, false).await.map(drop)
            }
            Order::Place { heal_after } => {
                let set = client
                    .set_placement(u32::try_from(REPLICAS).expect("a few"), Some(*heal_after));
                set.await.map(drop)
            }
            Order::Finalize => {
                let done = self.finalize(client, shared).await;
                self.state.lock().to_finalize -= 1;
                done
            }
        }
    }

    /// Raises the feature level. Tries only once while faults are being injected. After healing
    /// it retries until it succeeds, because every node is then bound to come up with the new
    /// release.
    async fn finalize(&self, client: &Client, shared: &Shared) -> Result<(), CallError> {
        loop {
            let done = client.finalize_upgrade().await;
            if done.is_ok() || shared.phase() == Phase::Chaos {
                return done.map(drop);
            }
            tokio::time::sleep(AGAIN).await;
        }
    }

    /// Records a completed order as the corresponding fault.
    fn note_done(&self, shared: &Shared, order: &Order) {
        let start = |fault, nodes: &[u64]| shared.fault(fault, FaultPhase::Start, nodes);
        let followed = order.changes_members() && shared.layout.total() > 1;
        shared.coverage.lock().members_followed += u64::from(followed);
        match order {
            Order::Place { .. } => {}
            Order::TransferLeader => start(Fault::Transfer, &[]),
            Order::Finalize => start(Fault::Finalize, &[]),
            Order::Snapshot { node } => start(Fault::Snapshot, &[*node]),
            Order::Drain { node, undo: false } => {
                self.state.lock().drained.insert(*node);
                start(Fault::Drain, &[*node]);
            }
            Order::Drain { node, undo: true } => {
                if self.state.lock().drained.remove(node) {
                    shared.fault(Fault::Drain, FaultPhase::Stop, &[*node]);
                }
            }
            Order::Add { node } => {
                self.state.lock().added.insert(*node);
                shared.coverage.lock().members_added += 1;
                start(Fault::Member, &[*node]);
            }
            Order::Promote { node } => {
                shared.coverage.lock().members_promoted += 1;
                start(Fault::Member, &[*node]);
            }
            Order::Remove { node } => {
                self.state.lock().removed.insert(*node);
                shared.coverage.lock().members_removed += 1;
                start(Fault::Member, &[*node]);
            }
        }
    }
}

impl Program for Operator {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let client = {
                let mut state = self.state.lock();
                shared.connect(ip, None, &mut state.random)
            };
            if shared.is_in_pool() {
                self.add_pool(&client.at(0), &shared).await;
                while self.set_up(&client, &shared).await.is_err() {
                    tokio::time::sleep(AGAIN).await;
                }
                shared.coverage.lock().pool_partitions += 1;
            } else if !self.is_set_up()
                && let Err(error) = self.set_up(&client, &shared).await
            {
                // There are no faults yet, so a failure here is a bug.
                tracing::error!(%error, "the hunts could not be set up");
            }
            loop {
                let order = {
                    let mut state = self.state.lock();
                    state.busy = !state.orders.is_empty();
                    let next = state.busy.then(|| state.orders.remove(0));
                    state.changing = next.as_ref().is_some_and(Order::changes_members);
                    next
                };
                match order {
                    Some(order) => self.carry_out(&client, &shared, ip, order).await,
                    None => self.ordered.notified().await,
                }
            }
        })
    }

    fn done(&self, _: Phase) -> bool {
        true
    }

    fn is_workload(&self) -> bool {
        false
    }

    fn name(&self) -> String {
        "operator".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn membership_is_final_only_without_pending_member_changes() {
        let operator = Operator {
            keys: 1,
            limits: Vec::new(),
            players: 0,
            state: Mutex::new(State::new(Random::new(1, 1))),
            ordered: Notify::new(),
        };
        operator.order(Order::Drain {
            node: 1,
            undo: true,
        });
        assert!(operator.leaves_members());
        operator.order(Order::Remove { node: 1 });
        assert!(!operator.leaves_members());
        operator.state.lock().orders.clear();
        operator.state.lock().changing = true;
        assert!(!operator.leaves_members());
    }
}
