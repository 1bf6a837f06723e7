//! Records the operations of many concurrent clients.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::op::{Fault, Op};
use super::{Event, History, Kind, Process};

/// A recorder of events, shared by the clients. An event gets its index and time under
/// one lock, so that the order of the history is the order of time.
pub struct Recorder {
    /// The clock: nanoseconds since the start of the run, real or simulated.
    now_ns: Box<dyn Fn() -> u64 + Send + Sync>,
    observer: Box<dyn Fn(&Event) + Send + Sync>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    events: Vec<Event>,
    next_process: u64,
}

impl fmt::Debug for Recorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Recorder").finish_non_exhaustive()
    }
}

impl Recorder {
    /// Makes a recorder whose events get their times from `now_ns`.
    pub fn new(now_ns: impl Fn() -> u64 + Send + Sync + 'static) -> Arc<Self> {
        Self::observed(now_ns, |_| {})
    }

    /// Makes a recorder that also shows each event to `observer`, in the order of
    /// recording.
    pub fn observed(
        now_ns: impl Fn() -> u64 + Send + Sync + 'static,
        observer: impl Fn(&Event) + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            now_ns: Box::new(now_ns),
            observer: Box::new(observer),
            state: Mutex::default(),
        })
    }

    /// Returns the time of the history's clock, in nanoseconds since the start of the run.
    pub fn now_ns(&self) -> u64 {
        (self.now_ns)()
    }

    /// Adds a client with a new number.
    pub fn client(self: &Arc<Self>) -> Client {
        Client {
            recorder: Arc::clone(self),
            number: self.new_number(),
        }
    }

    /// Records that a fault was injected or healed.
    pub fn fault(&self, fault: Fault) {
        self.push(Process::Nemesis, Kind::Info, Op::Fault(fault), None);
    }

    pub fn history(&self) -> History {
        History {
            events: self.state().events.clone(),
            ..History::default()
        }
    }

    fn new_number(&self) -> u64 {
        let mut state = self.state();
        state.next_process += 1;
        state.next_process - 1
    }

    fn push(&self, process: Process, kind: Kind, op: Op, error: Option<String>) {
        let mut state = self.state();
        let event = Event {
            index: state.events.len() as u64,
            time_ns: (self.now_ns)(),
            process,
            kind,
            op,
            error,
        };
        (self.observer)(&event);
        state.events.push(event);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One client, with at most one open operation.
#[derive(Debug)]
pub struct Client {
    recorder: Arc<Recorder>,
    number: u64,
}

impl Client {
    /// Begins an operation, which the caller has to end through the returned handle. If the
    /// handle is dropped, for example because its task is aborted, the outcome is unknown.
    pub fn invoke(&mut self, op: Op) -> OpenOp<'_> {
        let process = Process::Client(self.number);
        let op = op.invocation();
        self.recorder.push(process, Kind::Invoke, op.clone(), None);
        OpenOp {
            client: self,
            op: Some(op),
        }
    }

    pub fn number(&self) -> u64 {
        self.number
    }
}

#[derive(Debug)]
#[must_use = "an operation that is dropped is recorded as of unknown fate"]
pub struct OpenOp<'a> {
    client: &'a mut Client,
    /// The operation; none once it has ended.
    op: Option<Op>,
}

impl OpenOp<'_> {
    /// Ends the operation as done; `answered` is the operation with its answer.
    pub fn ok(mut self, answered: Op) {
        debug_assert_eq!(answered.missing_answer(), None, "{answered:?}");
        self.end(Kind::Ok, Some(answered), None);
    }

    /// Ends the operation as not done: it has not happened and never will.
    pub fn fail(mut self, why: impl fmt::Display) {
        self.end(Kind::Fail, None, Some(why.to_string()));
    }

    /// Ends the operation with an unknown outcome: it may have happened, or may still
    /// happen. The client continues under a new number.
    pub fn info(mut self, why: impl fmt::Display) {
        self.end(Kind::Info, None, Some(why.to_string()));
    }

    fn end(&mut self, kind: Kind, answered: Option<Op>, error: Option<String>) {
        let Some(invoked) = self.op.take() else {
            return;
        };
        let process = Process::Client(self.client.number);
        let recorder = &self.client.recorder;
        recorder.push(process, kind, answered.unwrap_or(invoked), error);
        if kind == Kind::Info {
            self.client.number = recorder.new_number();
        }
    }
}

impl Drop for OpenOp<'_> {
    fn drop(&mut self) {
        self.end(Kind::Info, None, Some("given up".to_owned()));
    }
}
