//! The pages of all partitions on their way to one client, and the cursor that follows them.

use std::collections::BTreeSet;
use std::sync::Arc;

use huntlog_machine::LEVEL_CURSORS;
use huntlog_proto::encoded::{Page, PageHead};
use huntlog_proto::v1;
use huntlog_raft::PartitionId;
use prost::Message as _;
use tokio::time::Instant;

use super::super::page_sender::Interruption;
use super::selection::{Selection, Taken};
use crate::admission::{PageQueue, PageStream, page_queue};
use crate::errors::{ApiError, Operation, number_in, with_metadata};
use crate::limits;
use crate::wire::cursor::{Cursor, Notes};

pub(super) struct Outlet {
    /// The position after the pages that have been queued.
    pub(super) cursor: Cursor,
    notes: Notes,
    /// The partitions that have sent no event yet, so that they may still be before the cursor's time.
    before_time: BTreeSet<u32>,
    /// What the next page has to report as skipped.
    skipped: Vec<v1::Skipped>,
    pub(super) is_delayed: bool,
    queue: PageQueue,
    last_sent: Instant,
}

impl Outlet {
    /// Creates the outlet of a reader at `cursor`. Each partition must have checked the cursor's cluster
    /// before the task is spawned.
    pub(super) fn new(selection: &Selection, cursor: Cursor) -> (Self, PageStream) {
        let first = selection.context.partitions().get(PartitionId(0));
        let is_upgraded = first.is_ok_and(|it| it.replica().level() >= LEVEL_CURSORS);
        let (queue, stream) = page_queue(0);
        let outlet = Self {
            cursor,
            notes: if is_upgraded {
                Notes::All
            } else {
                Notes::ListedFreezes
            },
            before_time: selection.partitions().into_iter().collect(),
            skipped: Vec::new(),
            is_delayed: false,
            queue,
            last_sent: Instant::now(),
        };
        (outlet, stream)
    }

    /// Moves the cursor past events that cannot be read.
    pub(super) fn skip(&mut self, skipped: Option<v1::Skipped>) {
        if let Some(skipped) = skipped {
            self.cursor.position(skipped.partition).offset = skipped.to_offset;
            self.skipped.push(skipped);
        }
    }

    /// Waits until the client has taken every page. Only then is the next one taken from a partition,
    /// so that a slow client holds no more of the budget than with a stream of its own for each.
    pub(super) async fn emptied(&self) -> Result<(), Interruption> {
        Ok(self.queue.emptied().await?)
    }

    pub(super) fn is_progress_due(&self) -> bool {
        self.last_sent.elapsed() >= limits::SUBSCRIBE_PROGRESS_INTERVAL / 2
    }

    /// Moves the cursor past a page without events, which the client need not get.
    pub(super) fn pass(&mut self, head: &PageHead) -> Result<(), ApiError> {
        self.note_freezes(head)?;
        self.advance(head);
        Ok(())
    }

    /// Moves the cursor past a page, and queues the page with it.
    pub(super) async fn send(&mut self, (mut page, budget): Taken) -> Result<(), Interruption> {
        let partition = page.head.partition;
        self.note_freezes(&page.head)?;
        let mut event_cursor = None;
        if !page.events.is_empty() {
            self.before_time.remove(&partition);
            // A thaw can send the reader back before the time.
            if self.before_time.is_empty() && !self.cursor.has_freezes() {
                self.cursor.from_ms = None;
            }
            event_cursor = Some(self.cursor.pattern(partition, self.notes));
        }
        self.advance(&page.head);
        page.head = PageHead {
            next_offset: 0,
            passed_freezes: Vec::new(),
            event_cursor,
            ..page.head
        };
        self.queue((page, budget)).await
    }

    /// Queues a page with only the cursor and the fields of `head`.
    pub(super) async fn report(&mut self, head: PageHead) -> Result<(), Interruption> {
        let page = Page {
            head,
            ..Page::default()
        };
        self.queue((page, None)).await
    }

    async fn queue(&mut self, (mut page, budget): Taken) -> Result<(), Interruption> {
        // The public's offset can wait at a freeze, and so stay before the end.
        if page.head.at_end {
            self.cursor.forget_ends();
        }
        page.head.cursor = self.cursor.text(self.notes);
        page.head.skipped = std::mem::take(&mut self.skipped);
        page.head.delayed = self.is_delayed;
        let size_bytes = page.encoded_len();
        self.queue.send(page, size_bytes, budget).await?;
        self.last_sent = Instant::now();
        Ok(())
    }

    fn note_freezes(&mut self, head: &PageHead) -> Result<(), ApiError> {
        let position = self.cursor.position(head.partition);
        let partition = PartitionId(head.partition);
        let noted = position.note_freezes(&head.passed_freezes);
        noted.map_err(|offset| ApiError::Thawed { partition, offset })
    }

    fn advance(&mut self, head: &PageHead) {
        let position = self.cursor.position(head.partition);
        position.offset = position.offset.max(head.next_offset);
        position.end = position.end.filter(|end| *end > position.offset);
        if planted!(CursorTakesOtherProgress) {
            let positions = self.cursor.positions.values_mut();
            positions.for_each(|it| it.offset = head.next_offset);
        }
    }

    /// Adds to the error of a thaw the cursor that leads to the withheld events.
    pub(super) fn explain(&self, selection: &Selection, error: ApiError) -> ApiError {
        let status = error.into_status(Operation::Read);
        let partition = number_in(&status, "partition").and_then(|id| u32::try_from(id).ok());
        let Some((partition, offset)) = partition.zip(number_in(&status, "thawed_from")) else {
            return ApiError::Relayed(status);
        };
        let mut rewound = self.cursor.clone();
        rewound.position(partition).rewind(offset);
        rewound.from_ms = selection.from_ms;
        ApiError::Relayed(with_metadata(status, "cursor", rewound.text(self.notes)))
    }

    /// Runs `sender` in a task, and then gives the client the final status.
    pub(super) fn spawn<S: Sender>(mut self, selection: Arc<Selection>, mut sender: S) {
        self.cursor.cluster_id.clone_from(&selection.own_id);
        let watch = self.queue.watch();
        tokio::spawn(async move {
            let ended = tokio::select! {
                ended = sender.send_all(&selection, &mut self) => ended,
                () = watch.abandoned() => return,
            };
            match ended {
                Ok(()) => watch.finish(Ok(())),
                Err(Interruption::Failed(error)) => {
                    let error = self.explain(&selection, error);
                    watch.finish(Err(error.into_status(Operation::Read)));
                }
                Err(Interruption::Stopped(_)) => {}
            }
        });
    }
}

/// The part of a read or a subscription that follows its opening.
pub(super) trait Sender: Send + 'static {
    fn send_all(
        &mut self,
        selection: &Selection,
        outlet: &mut Outlet,
    ) -> impl Future<Output = Result<(), Interruption>> + Send;
}
