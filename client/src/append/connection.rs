//! One connection's task: it owns its sessions, feeds their batches into one append
//! stream, and hands the answers back. All state is this task's own; producers talk to
//! it over a channel.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{FuturesUnordered, StreamExt};
use huntlog_proto::v1;
use tokio::sync::{mpsc, oneshot};

use super::congestion::CongestionWindow;
use super::sequencer::{Advice, Moment};
use super::session::{OpenSession, Opened, SessionId, Work};
use super::uplink::{News, Uplink};
use crate::cluster::Cluster;
use crate::error::CallError;
use crate::options::SessionOptions;
use crate::status::{handling, refusal_of_failure};

#[derive(Debug)]
pub(crate) enum Command {
    /// Opens a session for a new producer.
    Open {
        name: Arc<str>,
        options: SessionOptions,
        reply: oneshot::Sender<Result<Opened, CallError>>,
    },
    /// Work for an open session.
    Work(SessionId, Work),
}

/// The channel from producers to a connection. It needs no bound of its own: each event in
/// it holds a share of the client's bounded buffer, and almost every other command has a
/// caller that waits for it.
pub(crate) type Commands = mpsc::UnboundedSender<Command>;

/// Starts the connections of a client.
pub(crate) fn connect(cluster: &Arc<Cluster>) -> Arc<[Commands]> {
    let connections = cluster.options.connections;
    let window = Arc::new(CongestionWindow::new(connections));
    let spawn = |_| {
        let (sender, commands) = mpsc::unbounded_channel();
        let connection = Connection {
            cluster: Arc::clone(cluster),
            sessions: BTreeMap::new(),
            by_name: HashMap::new(),
            next_id: 0,
            ready: VecDeque::new(),
            timers: BTreeSet::new(),
            openings: FuturesUnordered::new(),
            uplink: Uplink::new(Arc::clone(cluster), Arc::clone(&window)),
        };
        tokio::spawn(connection.run(commands));
        sender
    };
    (0..connections).map(spawn).collect()
}

struct Connection {
    cluster: Arc<Cluster>,
    /// Ordered, so that simulations are reproducible.
    sessions: BTreeMap<SessionId, OpenSession>,
    by_name: HashMap<Arc<str>, SessionId>,
    next_id: SessionId,
    /// Sessions that may have something to send.
    ready: VecDeque<SessionId>,
    timers: BTreeSet<(Moment, SessionId)>,
    openings: FuturesUnordered<BoxFuture<'static, Opening>>,
    uplink: Uplink,
}

/// The answer to the opening of a session.
type Opening = (SessionId, Result<v1::OpenSessionResponse, CallError>);

/// The maximum number of times that the task yields to collect more commands before it sends.
const GATHERINGS_MAX: usize = 4;

impl Connection {
    /// Runs until all producers and the client are gone, and everything they submitted is
    /// resolved.
    async fn run(mut self, mut commands: mpsc::UnboundedReceiver<Command>) {
        let mut is_orphaned = false;
        while !(is_orphaned && self.sessions.is_empty()) {
            self.gather(&mut commands).await;
            self.uplink.attend(!self.ready.is_empty());
            self.send_batches();
            let uplink = self.uplink.next_timer(!self.ready.is_empty());
            let session = self.timers.first().map(|(moment, _)| *moment);
            let wake = uplink.into_iter().chain(session).min();
            tokio::select! {
                news = self.uplink.next() => self.on_news(news),
                command = commands.recv(), if !is_orphaned => match command {
                    Some(command) => self.on_command(command),
                    None => is_orphaned = true,
                },
                Some((id, result)) = self.openings.next() => {
                    if let Some(session) = self.sessions.get_mut(&id) {
                        session.opened(id, result);
                        self.attend(id);
                    }
                }
                () = tokio::time::sleep_until(self.cluster.at(wake.unwrap_or_default())),
                    if wake.is_some() => self.on_timers(),
            }
        }
    }

    /// Collects commands while more keep arriving. Yields first, so that callers that were just
    /// answered can submit their next events: batches that are sent together share a log entry.
    async fn gather(&mut self, commands: &mut mpsc::UnboundedReceiver<Command>) {
        for _ in 0..GATHERINGS_MAX {
            tokio::task::yield_now().await;
            let waiting = commands.len();
            for _ in 0..waiting {
                if let Ok(command) = commands.try_recv() {
                    self.on_command(command);
                }
            }
            // No more commands are on the way, or every session has work.
            if waiting == 0 || self.ready.len() == self.sessions.len() {
                break;
            }
        }
    }

    fn on_command(&mut self, command: Command) {
        match command {
            Command::Open { name, reply, .. } if self.by_name.contains_key(&name) => {
                let _ = reply.send(Err(CallError::AlreadyOpen(name.to_string())));
            }
            Command::Open {
                name,
                options,
                reply,
            } => {
                let id = self.next_id;
                self.next_id += 1;
                self.by_name.insert(Arc::clone(&name), id);
                let session = OpenSession::new(&self.cluster, name, options, reply);
                self.sessions.insert(id, session);
                self.attend(id);
            }
            Command::Work(id, work) => {
                if let Some(session) = self.sessions.get_mut(&id) {
                    session.take(work);
                    self.attend(id);
                }
            }
        }
    }

    fn on_news(&mut self, news: News) {
        match news {
            News::Answers(answers) => {
                for answer in answers {
                    match answer {
                        Ok(answer) => self.on_answer(answer),
                        Err(why) => self.lose_stream(&why),
                    }
                    // Once the stream is lost, ignore its remaining answers: their batches are
                    // sent again.
                    if !self.uplink.has_stream() {
                        break;
                    }
                }
            }
            News::Lost => {
                let ids: Vec<SessionId> = self.sessions.keys().copied().collect();
                for id in ids {
                    if let Some(session) = self.sessions.get_mut(&id) {
                        session.stream_lost();
                        self.attend(id);
                    }
                }
            }
            News::Refused(refusal) => {
                for session in self.sessions.values_mut() {
                    session.stream_refused(Arc::clone(&refusal));
                }
                self.lose_stream(&refusal.message);
            }
            News::Other => {}
        }
    }

    fn lose_stream(&mut self, why: &str) {
        let news = self.uplink.lose(why);
        self.on_news(news);
    }

    fn on_answer(&mut self, answer: v1::AppendStreamResponse) {
        let id = self.by_name.get(answer.session.as_str()).copied();
        let Some((id, session)) = id.and_then(|id| Some((id, self.sessions.get_mut(&id)?))) else {
            return;
        };
        let result = match answer.result {
            Some(v1::append_stream_response::Result::Appended(appended)) => Ok(appended),
            Some(v1::append_stream_response::Result::Failure(failure)) => {
                let refusal = refusal_of_failure(failure);
                self.uplink.heed_quota(&refusal);
                Err(refusal)
            }
            None => return self.lose_stream("an answer without a result"),
        };
        let refused_as = result.as_ref().err().map(handling);
        let (sent, advice) = session.answered(answer.epoch, answer.sequence, result);
        self.uplink.answered(sent, refused_as);
        match advice {
            Advice::Continue => {}
            Advice::Unavailable(refusal) => self.uplink.pause(&refusal),
            Advice::BreakStream => self.lose_stream("an answer that does not fit what was sent"),
        }
        // This must come after the `lose_stream` above, because it can close the stream. On a
        // closed stream, `lose_stream` does nothing: the sessions would not learn of the loss,
        // and would wait for answers for ever.
        self.uplink.leave_when_quiet();
        self.attend(id);
    }

    /// Sends as many batches as allowed, round-robin over the sessions.
    fn send_batches(&mut self) {
        while self.uplink.has_room()
            && let Some(id) = self.ready.pop_front()
        {
            let Some(session) = self.sessions.get_mut(&id) else {
                continue;
            };
            session.queued = false;
            if let Some((request, events)) = session.next_request() {
                self.uplink.send(request, events);
                self.attend(id);
            }
        }
    }

    fn on_timers(&mut self) {
        let now = self.cluster.now();
        while let Some(&(moment, id)) = self.timers.first()
            && moment <= now
        {
            self.timers.pop_first();
            let Some(session) = self.sessions.get_mut(&id) else {
                continue;
            };
            session.timer = None;
            if session.tick() {
                self.lose_stream("no answer in time");
            }
            self.attend(id);
        }
    }

    /// Updates the connection's queue, timers and openings after a change to a session.
    fn attend(&mut self, id: SessionId) {
        let Some(session) = self.sessions.get_mut(&id) else {
            return;
        };
        if session.is_done() {
            if let Some(set) = session.timer {
                self.timers.remove(&(set, id));
            }
            self.by_name.remove(&session.name);
            self.sessions.remove(&id);
            return;
        }
        if session.wants_opening() {
            let opening = session.open();
            self.openings
                .push(opening.map(move |result| (id, result)).boxed());
        }
        if !session.queued && session.has_work() {
            session.queued = true;
            self.ready.push_back(id);
        }
        // Only ever move the timer earlier. Firing too soon just causes an extra check, which
        // is cheaper than resetting the timer on every answer.
        if let Some(wanted) = session.next_timer()
            && session.timer.is_none_or(|set| wanted < set)
        {
            if let Some(set) = session.timer.replace(wanted) {
                self.timers.remove(&(set, id));
            }
            self.timers.insert((wanted, id));
        }
    }
}
