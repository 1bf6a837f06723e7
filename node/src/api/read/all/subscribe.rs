//! `SubscribeAll`: the pages of all partitions, in the order of their arrival.

use std::sync::Arc;

use futures::future::{BoxFuture, try_join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use huntlog_proto::encoded::PageHead;
use huntlog_proto::v1;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::Code;

use super::super::page_sender::Interruption;
use super::outlet::{Outlet, Sender};
use super::selection::{Opened, Selection, Start, Taken};
use crate::admission::PageStream;
use crate::errors::{ApiError, Operation};
use crate::limits;
use crate::routing::{Call, NodeContext};

type Opening = BoxFuture<'static, Result<Opened, ApiError>>;

pub(in crate::api) async fn start_subscribe_all(
    context: &Arc<NodeContext>,
    request: v1::SubscribeAllRequest,
    call: &Call,
) -> Result<PageStream, ApiError> {
    let (selection, cursor) = Selection::of(context, call, request)?;
    let (mut outlet, stream) = Outlet::new(&selection, cursor);
    let partitions = selection.partitions();
    let cluster_id = selection.foreign_id_of(&outlet.cursor);
    let is_resumed = selection.start == Start::Position && cluster_id.is_empty();
    let open = |partition: &u32| -> Opening {
        let selection = selection.clone();
        let partition = *partition;
        let position = outlet.cursor.position(partition).clone();
        let cluster_id = cluster_id.clone();
        async move { selection.subscribe(partition, position, cluster_id).await }.boxed()
    };
    let openings = partitions.iter().map(open).collect();

    let mut following = Following {
        partitions,
        opened: Vec::new(),
        openings,
        failure: None,
    };
    match is_resumed {
        true => following.open_some().await?,
        false => following.open_all(&selection, &mut outlet).await?,
    }
    outlet.spawn(selection, following);
    Ok(stream)
}

/// The subscriptions to the partitions.
struct Following {
    partitions: Vec<u32>,
    opened: Vec<Opened>,
    openings: FuturesUnordered<Opening>,
    /// The first failure to open a partition, and the time at which it ends the stream.
    failure: Option<(ApiError, Instant)>,
}

impl Following {
    /// Opens every partition, and moves the cursor to where each begins.
    async fn open_all(
        &mut self,
        selection: &Selection,
        outlet: &mut Outlet,
    ) -> Result<(), ApiError> {
        let is_searched = selection.start == Start::Latest || selection.from_ms.is_some();
        let finish = async |opening: Opening| {
            let mut opened = opening.await?;
            let position = match is_searched && selection.start != Start::Position {
                true => Some(opened.first_position().await?),
                false => None,
            };
            Ok::<_, ApiError>((opened, position))
        };
        let openings = std::mem::take(&mut self.openings).into_iter();
        for (mut opened, position) in try_join_all(openings.map(finish)).await? {
            outlet.skip(opened.skipped.take());
            outlet
                .cursor
                .positions
                .extend(position.map(|it| (opened.partition, it)));
            self.opened.push(opened);
        }
        Ok(())
    }

    /// Waits briefly for the partitions, and at least until one is open. A subscriber who knows its
    /// position can follow some while another is unavailable (I15).
    async fn open_some(&mut self) -> Result<(), ApiError> {
        let awaited_until = Instant::now() + limits::PARTITIONS_AWAITED;
        loop {
            let next = match self.opened.is_empty() {
                true => self.openings.next().await,
                false => timeout_at(awaited_until, self.openings.next())
                    .await
                    .unwrap_or(None),
            };
            match next {
                Some(Ok(opened)) => self.opened.push(opened),
                Some(Err(error)) => self.note_failure(error)?,
                None => break,
            }
        }
        match self.failure.take_if(|_| self.opened.is_empty()) {
            Some((error, _)) => Err(error),
            None => Ok(()),
        }
    }

    /// Keeps the failure of an outage for later. Returns any other.
    fn note_failure(&mut self, error: ApiError) -> Result<(), ApiError> {
        let status = error.into_status(Operation::Read);
        let is_outage = matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded);
        let error = ApiError::Relayed(status);
        if !is_outage {
            return Err(error);
        }
        self.failure
            .get_or_insert((error, Instant::now() + limits::PARTITION_MISSED_MAX));
        Ok(())
    }
}

/// Waits for a partition's next page. Any end is an error, since its events would be missing.
async fn next_page(mut opened: Opened) -> Result<(Opened, Taken), ApiError> {
    let page = opened.next().await?.ok_or(ApiError::Dropped)?;
    Ok((opened, page))
}

impl Sender for Following {
    async fn send_all(
        &mut self,
        selection: &Selection,
        outlet: &mut Outlet,
    ) -> Result<(), Interruption> {
        let mut layouts = selection.context.partitions().watch_layout();
        layouts.mark_changed();
        // One partition's progress messages are enough to show that the stream is alive.
        let reporter = self.opened[0].partition;
        let mut pages = FuturesUnordered::from_iter(self.opened.drain(..).map(next_page));
        outlet.is_delayed = pages.len() < self.partitions.len();
        outlet.report(PageHead::default()).await?;

        loop {
            outlet.emptied().await?;
            let ends_at = self.failure.as_ref().map(|(_, at)| *at);
            tokio::select! {
                biased;
                Ok(()) = layouts.changed() => if selection.partitions() != self.partitions {
                    return Err(ApiError::PoolAdded.into());
                },
                () = sleep_until(ends_at.unwrap_or_else(Instant::now)), if ends_at.is_some() => {
                    let (error, _) = self.failure.take().expect("it has an end");
                    return Err(error.into());
                }
                Some(opened) = self.openings.next() => match opened {
                    Ok(opened) => pages.push(next_page(opened)),
                    Err(error) => self.note_failure(error)?,
                },
                Some(next) = pages.next() => {
                    let (opened, (page, budget)) = next?;
                    pages.push(next_page(opened));
                    outlet.is_delayed = pages.len() < self.partitions.len();
                    match page.head.partition == reporter || !page.events.is_empty() {
                        true => outlet.send((page, budget)).await?,
                        false => outlet.pass(&page.head)?,
                    }
                }
            }
        }
    }
}
