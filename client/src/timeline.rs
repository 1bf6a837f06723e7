//! The times at which a hunt's events occurred, as moments of its log.

use huntlog_proto::v1::{self, EventType};
use prost_types::Timestamp;

use crate::error::CallError;
use crate::{Client, limits};

/// The `occurred_at` of a hunt's attempts, claims and hints, with their offsets. A replayed hunt is
/// logged within seconds, so only these times tell its history.
#[derive(Debug, Clone)]
pub struct Timeline {
    partition: u32,
    /// Each time, ascending, with the offset of its first event. Never empty.
    steps: Vec<(Timestamp, u64)>,
    /// The offset after the last event.
    end_offset: u64,
}

/// The reason why a hunt has no [`Timeline`].
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum TimelineError {
    /// The events cannot be read.
    #[error(transparent)]
    Call(#[from] CallError),
    /// There is no event to take a time from.
    #[error("the hunt does not exist, or has no attempt, claim or hint yet")]
    Empty,
    /// The event at this offset has no time.
    #[error("the event at offset {0} has no `occurred_at`")]
    Untimed(u64),
    /// The log has the event at this offset after one that occurred later. No offset then separates
    /// the events before a time from those after it.
    #[error("the hunt's event times are not in order: offset {0} occurred before an earlier event")]
    OutOfOrder(u64),
    /// The hunt has more than [`limits::TIMELINE_TIMES`] times.
    #[error("the hunt has more than {} event times", limits::TIMELINE_TIMES)]
    TooLarge,
}

fn key(time: Timestamp) -> (i64, i32) {
    (time.seconds, time.nanos)
}

impl Client {
    /// Reads the times of all attempts, claims and hints of a hunt.
    ///
    /// # Errors
    /// When one has no time, when they are not in the order of the log, or as [`Self::read`].
    pub async fn timeline(&self, hunt: &str) -> Result<Timeline, TimelineError> {
        // Corrections are left out: they bear the times of the attempts that they correct.
        let types = [
            EventType::ClueAttempted,
            EventType::TreasureClaimed,
            EventType::HintTaken,
        ];
        let filter = v1::Filter {
            hunts: vec![hunt.to_owned()],
            types: types.map(i32::from).into(),
            ..Default::default()
        };
        let partition = self.locate(hunt).await?;
        let mut reader = self.at(partition).read(v1::ReadRequest {
            filter: Some(filter),
            ..Default::default()
        });
        let (mut steps, mut end_offset) = (Vec::<(Timestamp, u64)>::new(), 0);
        while let Some(v1::CommittedEvent { offset, event, .. }) = reader.next().await? {
            end_offset = offset + 1;
            let time = event.and_then(|event| event.occurred_at);
            let time = time.ok_or(TimelineError::Untimed(offset))?;
            match steps.last().map(|(last, _)| key(*last)) {
                Some(last) if last > key(time) => return Err(TimelineError::OutOfOrder(offset)),
                Some(last) if last == key(time) => {}
                _ if steps.len() == limits::TIMELINE_TIMES => return Err(TimelineError::TooLarge),
                _ => steps.push((time, offset)),
            }
        }
        match steps.is_empty() {
            true => Err(TimelineError::Empty),
            false => Ok(Timeline {
                partition,
                steps,
                end_offset,
            }),
        }
    }
}

impl Timeline {
    /// Returns the time of the first event.
    #[must_use]
    pub fn first(&self) -> Timestamp {
        self.steps[0].0
    }

    /// Returns the moment after every event that occurred up to and including `time`. It is never
    /// later than the last event, so corrections after that do not count.
    #[must_use]
    pub fn moment(&self, time: Timestamp) -> v1::Moment {
        let later = self.steps.partition_point(|step| key(step.0) <= key(time));
        let offset = self.steps.get(later).map_or(self.end_offset, |step| step.1);
        v1::Moment {
            moment: Some(v1::moment::Moment::Offset(offset)),
            partition: Some(self.partition),
            ..Default::default()
        }
    }

    /// Returns the time of the last event below `end_offset`, or else of the first event.
    #[must_use]
    pub fn time(&self, end_offset: u64) -> Timestamp {
        let later = self.steps.partition_point(|step| step.1 < end_offset);
        self.steps[later.saturating_sub(1)].0
    }
}
