//! The starts of handlers. If a worker dies, only the deliveries whose start the leader has heard
//! of use up an attempt.
//!
//! A handler usually starts while its announcement is on its way. One that kills the process can
//! outrun it, so the leader asks the next worker to wait until the announcement has arrived.

use tokio::sync::{mpsc, oneshot};

/// A delivery's number, and for a handler that waits, the sender that lets it start.
pub(super) type Start = (u64, Option<oneshot::Sender<()>>);

/// The end by which a handler's task tells its partition worker of its start.
#[derive(Clone)]
pub(super) struct Announcer(mpsc::UnboundedSender<Start>);

impl Announcer {
    /// Announces the start of delivery `number`. With `waits`, returns once the leader knows.
    pub(super) async fn announce(&self, number: u64, waits: bool) {
        let (arrived, arrival) = waits.then(oneshot::channel).unzip();
        // Without its partition worker, this task is about to be cancelled.
        let _ = self.0.send((number, arrived));
        if let Some(arrival) = arrival {
            let _ = arrival.await;
        }
    }
}

/// The starts of one partition that the leader does not know of yet. The credit bounds them.
pub(super) struct Starts {
    pub(super) announcer: Announcer,
    pub(super) received: mpsc::UnboundedReceiver<Start>,
    unsent: Vec<u64>,
    /// Whether one of `unsent` waits.
    needs_renewal: bool,
    /// The handlers that wait, each for a renewal with a higher number than this.
    waiting: Vec<(u64, oneshot::Sender<()>)>,
}

impl Starts {
    pub(super) fn new() -> Self {
        let (sender, received) = mpsc::unbounded_channel();
        Self {
            announcer: Announcer(sender),
            received,
            unsent: Vec::new(),
            needs_renewal: false,
            waiting: Vec::new(),
        }
    }

    /// Queues a start. `last_renewal` is at least the number of every renewal so far.
    pub(super) fn add(&mut self, (number, arrived): Start, last_renewal: u64) {
        self.unsent.push(number);
        self.needs_renewal |= arrived.is_some();
        self.waiting.retain(|(_, arrived)| !arrived.is_closed());
        self.waiting
            .extend(arrived.map(|arrived| (last_renewal, arrived)));
    }

    /// Takes the starts for the next message, and returns whether that has to ask for a renewal.
    pub(super) fn take_unsent(&mut self) -> (Vec<u64>, bool) {
        (
            std::mem::take(&mut self.unsent),
            std::mem::take(&mut self.needs_renewal),
        )
    }

    /// Lets the handlers start whose announcements were sent no later than this granted renewal.
    pub(super) fn note_renewal(&mut self, number: u64) {
        for (_, arrived) in self.waiting.extract_if(.., |(before, _)| *before < number) {
            let _ = arrived.send(());
        }
    }
}
