//! A player whose hunts meet a pause of all machines (I59).
//!
//! One hunt ends during the pause, so a guess after it must never be accepted. The other has no end, so
//! a guess there must not wait for the clocks.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use futures::future::BoxFuture;
use huntlog_client::proto::event_outcome::Outcome;
use huntlog_client::proto::{Clue, Event, HuntDefinition};
use huntlog_client::{Client, event};
use parking_lot::Mutex;

use super::{Phase, Program, Shared, TIMEOUT};
use crate::sim::interpose::true_time_ms;
use crate::sim::random::Random;

const PACE: Duration = Duration::from_millis(100);
const PLAYER: &str = "ann";

struct Order {
    key: String,
    events: Vec<Event>,
    is_accepted: bool,
}

pub(in crate::sim) struct DeadlinePlayer {
    random: Random,
    /// The batch that is not acknowledged yet.
    order: Mutex<Option<Arc<Order>>>,
    pub(in crate::sim) violations: Mutex<Vec<String>>,
}

impl DeadlinePlayer {
    pub(in crate::sim) fn new(random: Random) -> Self {
        Self {
            random,
            order: Mutex::default(),
            violations: Mutex::default(),
        }
    }

    /// Orders the start of a hunt, which ends after `length` if it has one.
    pub(in crate::sim) fn order_hunt(&self, hunt: &str, length: Option<Duration>) {
        let now = UNIX_EPOCH + Duration::from_millis(true_time_ms());
        let clue = Clue {
            id: "gate".to_owned(),
            answers: vec!["seven".to_owned()],
            ..Clue::default()
        };
        let definition = HuntDefinition {
            clues: vec![clue],
            ends_at: length.map(|length| (now + length).into()),
            ..HuntDefinition::default()
        };
        let events = vec![
            event::hunt_created(hunt, definition),
            event::hunt_started(hunt),
            event::player_registered(hunt, PLAYER, ""),
        ];
        self.order(format!("start-of-{hunt}"), events, true);
    }

    /// Orders a right guess, which the true time makes accepted or not.
    pub(in crate::sim) fn order_guess(&self, hunt: &str, is_accepted: bool) {
        let guess = event::clue_attempted(hunt, PLAYER, "gate", "seven");
        self.order(format!("guess-in-{hunt}"), vec![guess], is_accepted);
    }

    fn order(&self, key: String, events: Vec<Event>, is_accepted: bool) {
        let order = Order {
            key,
            events,
            is_accepted,
        };
        *self.order.lock() = Some(Arc::new(order));
    }

    /// Sends the order once, if there is one.
    async fn send(&self, client: &Client) -> Option<()> {
        let order = self.order.lock().clone()?;
        let appended = client.append_keyed(&order.key, order.events.clone()).await;
        let outcome = appended.ok()?.outcomes?.pop()?.outcome?;
        if matches!(outcome, Outcome::Accepted(_)) != order.is_accepted {
            let violation = format!("I59: {} has the outcome {outcome:?}", order.key);
            self.violations.lock().push(violation);
        }
        *self.order.lock() = None;
        Some(())
    }
}

impl Program for DeadlinePlayer {
    fn run(self: Arc<Self>, shared: Shared, ip: IpAddr) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let client = shared.connect_routing(TIMEOUT, ip, None, &mut self.random.clone());
            loop {
                self.send(&client).await;
                tokio::time::sleep(PACE).await;
            }
        })
    }

    fn done(&self, _: Phase) -> bool {
        self.order.lock().is_none()
    }

    fn name(&self) -> String {
        "player at deadlines".to_owned()
    }
}
