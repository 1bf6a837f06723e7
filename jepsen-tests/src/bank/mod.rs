//! The workload `bank`, in real and simulated runs: tellers move money between plain streams.
//!
//! A teller does what `docs/developing/event-log.md` says, and remembers nothing. It gets a request,
//! and may die at any moment. Another teller then begins again from the request alone, perhaps while
//! the first is still at work. The checker compares the log with what the tellers have answered.

mod check;
mod teller;

use std::collections::BTreeMap;
use std::time::Duration;

use huntlog_client::proto::{CommittedEvent, Filter, HuntDefinition, ReadRequest};
use huntlog_client::{Client, event};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use teller::{Stopped, booking};

/// The accounts that are open from the start. Few accounts make many races.
const FUNDED_ACCOUNTS: usize = 3;
/// The accounts that are missing at first, and are opened while requests name them.
const LATE_ACCOUNTS: usize = 3;
const FUNDS_CENTS: i64 = 100;

/// An order to move money. Its id is its idempotency key.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Request {
    id: usize,
    source: String,
    target: String,
    cents: i64,
}

/// The accounts of one partition, and all requests so far.
#[derive(Debug)]
pub(crate) struct Bank {
    accounts: Vec<String>,
    desk: Mutex<Desk>,
}

/// What the customers know. It outlives the tellers.
#[derive(Debug)]
struct Desk {
    random: SmallRng,
    requests: Vec<Request>,
    /// Whether the money has moved, by the id of each request that has an answer.
    answers: BTreeMap<usize, bool>,
    violations: Vec<String>,
}

impl Bank {
    /// Creates a bank whose accounts have the first of `ids`, which belong to one partition.
    pub(crate) fn new(ids: impl Iterator<Item = String>, seed: u64) -> Self {
        Self {
            accounts: ids.take(FUNDED_ACCOUNTS + LATE_ACCOUNTS).collect(),
            desk: Mutex::new(Desk {
                random: SmallRng::seed_from_u64(seed),
                requests: Vec::new(),
                answers: BTreeMap::new(),
                violations: Vec::new(),
            }),
        }
    }

    /// Opens the funded accounts in one batch. Returns whether they are known to be open.
    pub(crate) async fn open(&self, client: &Client) -> bool {
        let funded = self.accounts[..FUNDED_ACCOUNTS].iter();
        let events = funded.flat_map(|it| [created(it), booking(it, None, FUNDS_CENTS)]);
        let key = format!("open/{}", self.accounts[0]);
        client.append_keyed(&key, events.collect()).await.is_ok()
    }

    /// Serves one request, which is new only if the bank `is_open`. Some tellers die within milliseconds.
    pub(crate) async fn take_turn(&self, client: &Client, is_open: bool) {
        let (request, page_events, life, opened) = {
            let mut desk = self.desk.lock();
            let Some(request) = desk.next_request(&self.accounts, is_open) else {
                return;
            };
            let random = &mut desk.random;
            let page_events = [0, 0, 40][random.random_range(0..3)];
            let life = match is_open && random.random_ratio(1, 4) {
                true => Duration::from_micros(random.random_range(0..12_000)),
                false => Duration::from_secs(3_600),
            };
            let opened = random.random_ratio(1, 4).then(|| request.target.clone());
            (request, page_events, life, opened)
        };

        // The target may appear between two attempts, or while a refused one is still in the network.
        let opening = async {
            if let Some(account) = opened {
                let key = format!("late/{account}");
                drop(client.append_keyed(&key, vec![created(&account)]).await);
            }
        };
        let work = tokio::time::timeout(life, teller::transfer(client, &request, page_events));
        let (ended, ()) = tokio::join!(biased; work, opening);
        let mut desk = self.desk.lock();
        match ended {
            Ok(Ok(has_moved)) => desk.note_answer(request.id, has_moved),
            Ok(Err(Stopped::Violation(what))) => desk.violations.push(what),
            Ok(Err(Stopped::Unavailable)) | Err(_) => {}
        }
    }

    /// Reads all accounts at one moment, and judges them. Returns whether the read has succeeded.
    pub(crate) async fn audit(&self, client: &Client) -> bool {
        // The read is linearizable, so it has to show all that was answered before it began.
        let answers = self.desk.lock().answers.clone();
        let Some(events) = self.read_all(client).await else {
            return false;
        };
        let mut desk = self.desk.lock();
        let total_cents = FUNDS_CENTS * FUNDED_ACCOUNTS as i64;
        let judged = check::judge(&events, total_cents, &desk.requests, &answers);
        desk.violations.extend(judged.err());
        true
    }

    async fn read_all(&self, client: &Client) -> Option<Vec<CommittedEvent>> {
        let filter = Filter {
            hunts: self.accounts.clone(),
            ..Filter::default()
        };
        let mut reader = client.read(ReadRequest {
            filter: Some(filter),
            ..ReadRequest::default()
        });
        let mut events = Vec::new();
        while let Some(page) = reader.next_page().await.ok()? {
            events.extend(page);
        }
        Some(events)
    }

    /// Returns the number of requests that have an answer.
    pub(crate) fn answered(&self) -> usize {
        self.desk.lock().answers.len()
    }

    pub(crate) fn has_unanswered(&self) -> bool {
        let desk = self.desk.lock();
        desk.answers.len() < desk.requests.len() && desk.violations.is_empty()
    }

    /// Returns the first violation, if there is one. Later ones mostly follow from it.
    pub(crate) fn violation(&self) -> Option<String> {
        self.desk.lock().violations.first().cloned()
    }
}

impl Desk {
    /// Draws a request without an answer, one whose answer its customer has missed, or a new one.
    fn next_request(&mut self, accounts: &[String], is_open: bool) -> Option<Request> {
        let count = self.requests.len();
        let unanswered = (0..count).find(|id| !self.answers.contains_key(id));
        let id = match self.random.random_range(0..4) {
            _ if !is_open => unanswered?,
            0 | 1 if let Some(id) = unanswered => id,
            2 if count > 0 => self.random.random_range(count.saturating_sub(5)..count),
            _ => {
                // Money in a late account can move on, so each is a source too.
                let mut account = || accounts[self.random.random_range(0..accounts.len())].clone();
                let source = account();
                let target = account();
                self.requests.push(Request {
                    id: count,
                    source,
                    target,
                    cents: self.random.random_range(1..=FUNDS_CENTS),
                });
                count
            }
        };
        Some(self.requests[id].clone())
    }

    fn note_answer(&mut self, id: usize, has_moved: bool) {
        if self.answers.insert(id, has_moved) == Some(!has_moved) {
            let what = format!("I55: request {id} was reported as booked, and as declined");
            self.violations.push(what);
        }
    }
}

fn created(account: &str) -> huntlog_client::proto::Event {
    let definition = HuntDefinition {
        no_clues: true,
        ..HuntDefinition::default()
    };
    event::hunt_created(account, definition)
}
