//! `GetScoreboardHistory`: one fold through a hunt's past that stops at each frame.
//!
//! The fold takes a turn for each message, and none while the caller reads. So a slow caller holds
//! up no other question.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::ControlFlow;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use huntlog_machine::past::{Change, Fold, Moment, Past, Point};
use huntlog_machine::{Effect, Effects, EventType, Hunt, KindRef};
use huntlog_proto::v1;
use huntlog_raft::PartitionId;
use prost::Message as _;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::past::{Queried, Question, as_of_fold};
use crate::errors::{ApiError, Operation, Resource};
use crate::limits;
use crate::partition::{LogArchive, Work};
use crate::routing::{Call, NodeContext, QueryError};
use crate::wire::{
    Frames, HistoryRequest, InvalidRequest, Visibility, find_player, history_from_proto,
    row_to_proto, timestamp_of_ms,
};

pub(super) type HistoryStream =
    BoxStream<'static, Result<v1::GetScoreboardHistoryResponse, Status>>;

/// Folds to the first frame, and returns the stream of all frames.
pub(super) async fn start_history(
    context: &NodeContext,
    partition: PartitionId,
    request: &v1::GetScoreboardHistoryRequest,
    call: &Call,
) -> Queried<HistoryStream> {
    let asked = history_from_proto(request)?;
    if !asked.is_public {
        call.caller.check_past()?;
    }
    let replica = context.to_read(partition)?;
    let is_public = asked.is_public;
    let public_place = if is_public {
        let place = timeout_at(call.deadline, replica.folds().wait_for_public_history());
        place.await.map_err(|_| ApiError::Deadline)?
    } else {
        None
    };
    let moments = Vec::from_iter(asked.from.into_iter().chain(asked.to));
    let (question, past) = Question::open(
        context,
        partition,
        &request.hunt,
        &moments,
        request.consistency,
        call,
    )
    .await?;
    // Without a first moment, this node would begin wherever its own history does.
    if asked.from.is_none()
        && !past.is_whole()
        && call.may_seek_history()
        && let Ok(Some(holder)) = question.find_holder().await
    {
        return Err(QueryError::Elsewhere(holder));
    }
    let place = replica.folds().reserve_history();
    let place = place.ok_or(ApiError::TooMuch {
        resource: Resource::ScoreboardHistories,
    })?;
    let present = v1::AsOf {
        public_view: asked.is_public,
        ..question.as_of
    };
    let (mut past, mut builder) = question
        .run_for_call(Work::Fold, past, call, move |past| {
            FrameBuilder::begin(past, asked, present)
        })
        .await?;

    // One place is kept free for the status that ends the stream.
    let (sender, receiver) = mpsc::channel(2);
    let last_word = sender
        .clone()
        .try_reserve_owned()
        .expect("the channel is empty");
    let (identity, memory) = (call.caller.identity.clone(), replica.folds().memory.clone());
    tokio::spawn(async move {
        let send_all = async {
            loop {
                let mut frames = std::mem::take(&mut builder.shown.frames);
                for frame in &mut frames {
                    let ids = frame.rows.iter_mut().map(|row| &mut row.player);
                    let (hunt, ids) = (Some(&builder.shown.hunt), ids.chain(&mut frame.gone));
                    let visibility = Visibility::of(&identity).or_public(is_public);
                    visibility.redact_players(hunt, ids);
                }
                let next_offset = frames
                    .first()
                    .and_then(|frame| frame.as_of)
                    .map_or(0, |as_of| as_of.offset);
                let progress_ppm = builder.progress_ppm();
                let sent = sender.send(Ok(v1::GetScoreboardHistoryResponse {
                    frames,
                    progress_ppm,
                }));
                // A caller who does not read must not keep the memory from an amendment.
                let is_in_the_way = async {
                    sleep(limits::STALLED_CHECK_INTERVAL).await;
                    memory.wanted().await;
                };
                let sent = tokio::select! {
                    biased;
                    sent = sent => sent,
                    _ = timeout(limits::READER_STALL_MAX, is_in_the_way) => {
                        return Err(ApiError::Stalled { next_offset });
                    }
                };
                if sent.is_err() || builder.is_over() {
                    return Ok::<_, ApiError>(());
                }
                (past, builder) = question
                    .run(Work::Fold, past, |past| builder.go_on(past))
                    .await?;
            }
        };
        tokio::select! {
            ended = send_all => if let Err(error) = ended {
                last_word.send(Err(error.into_status(Operation::Read)));
            },
            () = sender.closed() => {}
        }
        drop((place, public_place));
    });
    Ok(ReceiverStream::new(receiver).boxed())
}

/// A history that is being made.
struct FrameBuilder {
    fold: Fold,
    /// The times of the frames still to come before the last one.
    times_ms: VecDeque<u64>,
    /// The last frame, with the time that it stands for; `None` once it is made.
    last: Option<(Point, u64)>,
    follows_changes: bool,
    /// The hunt at the beginning of an amendment that the fold is within. No frame shows a half of it.
    before_amendment: Option<Hunt>,
    shown: SentRows,
}

impl FrameBuilder {
    fn begin(
        past: &mut Past<LogArchive>,
        asked: HistoryRequest,
        present: v1::AsOf,
    ) -> Result<Self, ApiError> {
        // Each end is a point, and the time that it stands for.
        let end_at = |past: &mut Past<LogArchive>, moment| {
            let point = past.locate(moment)?;
            Ok::<_, ApiError>((
                point,
                if let Moment::TimeMs(time_ms) = moment {
                    time_ms
                } else {
                    point.time_ms
                },
            ))
        };
        let mut first = match asked.from {
            Some(from) => end_at(past, from.moment)?,
            None => past.start().map(|point| (point, point.time_ms))?,
        };
        let hunt = past.hunt().clone();
        let frozen = hunt.frozen().filter(|_| asked.is_public);
        let freeze = frozen.map(|it| Moment::Offset(it.end_offset));
        let players = frozen.map_or(&hunt, |it| &it.hunt).players();
        let concealed = players.filter(|it| asked.is_public && it.row().is_none());
        let concealed = concealed.map(|it| it.id().to_owned()).collect();
        let mut last = match asked.to.map(|to| to.moment).or(freeze) {
            Some(moment) => end_at(past, moment)?,
            None => past.last_change().map(|point| (point, point.time_ms))?,
        };
        if (last.0.end_offset, last.1) < (first.0.end_offset, first.1) {
            match (asked.from, asked.to) {
                (Some(_), Some(_)) => {
                    return Err(InvalidRequest::of_field("last", "it is before `first`").into());
                }
                (Some(_), None) => last = first,
                (None, _) => first = last,
            }
        }

        // A rename or an erasure long after the end would squeeze the whole race into one frame.
        if asked.to.is_none()
            && asked.frames != Frames::Changes
            && let Some(end_ms) = past.end_ms()?.filter(|end_ms| *end_ms > first.1)
        {
            last.1 = last.1.min(end_ms);
        }
        let span_ms = last.1.saturating_sub(first.1);
        let after_ms: Vec<u64> = match asked.frames {
            Frames::Count(1) => {
                first = last;
                Vec::new()
            }
            Frames::Count(count) => (1..count - 1)
                .map(|frame| span_ms * frame / (count - 1))
                .collect(),
            Frames::EveryMs(every_ms)
                if span_ms.div_ceil(every_ms) >= limits::HISTORY_FRAMES_MAX =>
            {
                let (count, max) = (span_ms.div_ceil(every_ms) + 1, limits::HISTORY_FRAMES_MAX);
                let message = format!("it makes {count} frames, at most {max} are allowed");
                return Err(InvalidRequest::of_field("every", message).into());
            }
            Frames::EveryMs(every_ms) => (1..span_ms.div_ceil(every_ms))
                .map(|frame| frame * every_ms)
                .collect(),
            Frames::Changes => Vec::new(),
        };
        if last.0.revision == past.present().revision {
            past.hold_states(1)?;
        }
        let mut builder = Self {
            fold: past.fold_to(first.0)?,
            times_ms: after_ms
                .into_iter()
                .map(|after_ms| first.1 + after_ms)
                .collect(),
            last: (first != last || matches!(asked.frames, Frames::Count(2..))).then_some(last),
            follows_changes: asked.frames == Frames::Changes,
            before_amendment: None,
            shown: SentRows {
                present,
                hunt,
                top: asked.top,
                players: asked.players,
                concealed,
                rows: None,
                marks: Vec::new(),
                marks_left_out: 0,
                frames: Vec::new(),
                bytes: 0,
            },
        };
        builder.add_frame(past, first.0, first.1);
        Ok(builder)
    }

    fn is_over(&self) -> bool {
        self.last.is_none()
    }

    fn progress_ppm(&self) -> u64 {
        let revision = self.fold.hunt().revision();
        self.last
            .map_or(1_000_000, |(last, _)| revision * 1_000_000 / last.revision)
    }

    /// Makes the frames of the next message.
    fn go_on(mut self, past: &mut Past<LogArchive>) -> Result<Self, ApiError> {
        self.shown.bytes = 0;
        let changes_max = past.changes_read() + limits::HISTORY_CHANGES_PER_TURN;
        while let Some((last, last_ms)) = self.last
            && !self.shown.is_full()
            && past.changes_read() < changes_max
        {
            let time_ms = self.times_ms.pop_front();
            let point = time_ms
                .map(|time_ms| past.locate(Moment::TimeMs(time_ms)))
                .transpose()?;
            // The last frame can lie within an entry, and so before the end of its millisecond.
            let point = point
                .filter(|point| point.end_offset <= last.end_offset)
                .unwrap_or(last);
            let (shown, follows_changes) = (&mut self.shown, self.follows_changes);
            let before_amendment = &mut self.before_amendment;
            let observe = |hunt: &Hunt, change: &Change<'_>, effects: Effects<'_>| {
                shown.note_mark(hunt, change, effects);
                match hunt.amending() {
                    Some(_) => _ = before_amendment.get_or_insert_with(|| hunt.clone()),
                    None => *before_amendment = None,
                }
                // Most changes are wrong answers, which move no row.
                let is_wrong = matches!(effects.clone().next(), Some(Effect::AnswerWrong { .. }));
                if follows_changes && !is_wrong && hunt.amending().is_none() {
                    shown.add_change(hunt, change);
                }
                if shown.is_full() {
                    ControlFlow::Break(())
                } else {
                    ControlFlow::Continue(())
                }
            };
            if past.advance(&mut self.fold, point, observe)? {
                self.last = time_ms.and(self.last);
                self.add_frame(past, point, time_ms.unwrap_or(last_ms));
            }
        }
        Ok(self)
    }

    fn add_frame(&mut self, past: &Past<LogArchive>, point: Point, time_ms: u64) {
        let as_of = as_of_fold(
            self.shown.present,
            past,
            &self.fold,
            point,
            Some(Moment::TimeMs(time_ms)),
        );
        let hunt = self.before_amendment.as_ref().unwrap_or(self.fold.hunt());
        let frame = self.shown.next_frame(hunt);
        self.shown.push(frame, as_of, time_ms);
    }
}

/// The rows that the caller has so far, and the frames of the next message.
struct SentRows {
    /// The description of the view that the past was taken from.
    present: v1::AsOf,
    /// The hunt in that view.
    hunt: Hunt,
    top: usize,
    players: Vec<String>,
    /// The players whom no frame of the public view has.
    concealed: BTreeSet<String>,
    /// The rows by player; `None` before the first frame.
    rows: Option<BTreeMap<String, v1::ScoreboardRow>>,
    marks: Vec<v1::Mark>,
    marks_left_out: u64,
    frames: Vec<v1::ScoreboardFrame>,
    bytes: usize,
}

impl SentRows {
    fn is_full(&self) -> bool {
        self.bytes >= threshold!(READ_MESSAGE_BYTES_TARGET)
    }

    fn note_mark(&mut self, hunt: &Hunt, change: &Change<'_>, mut effects: Effects<'_>) {
        let (event, kind) = (&change.event, change.event.kind.event_type());
        let (clue, marks_max) = match (event.kind, effects.next()) {
            (KindRef::Ruling(_), _)
                if matches!(
                    kind,
                    EventType::AttemptsGranted
                        | EventType::PlayerVisibilityChanged
                        | EventType::ProgressCorrected
                        | EventType::PlayerRenamed
                        | EventType::PlayerReassessed
                        | EventType::AmendmentBegun
                        | EventType::AmendmentEnded
                ) =>
            {
                return;
            }
            (KindRef::Ruling(ruling), _) => (ruling.clue(), 2 * limits::FRAME_SOLVES_MAX),
            (_, Some(Effect::HuntStateChanged { .. })) => ("", 2 * limits::FRAME_SOLVES_MAX),
            (_, Some(Effect::ClueSolved { clue, .. })) => (clue, limits::FRAME_SOLVES_MAX),
            _ => return,
        };
        let is_hidden = hunt.player(event.player).is_some_and(|it| it.is_hidden());
        if is_hidden || self.present.public_view {
            return;
        }
        if self.marks.len() >= marks_max {
            self.marks_left_out += 1;
            return;
        }
        self.marks.push(v1::Mark {
            offset: change.offset,
            time: Some(timestamp_of_ms(change.time_ms)),
            r#type: kind.number().into(),
            player: event.player.to_owned(),
            clue: clue.to_owned(),
        });
    }

    /// Adds a frame after `change`, unless it would be empty.
    fn add_change(&mut self, hunt: &Hunt, change: &Change<'_>) {
        let frame = self.next_frame(hunt);
        if frame.rows.len() + frame.gone.len() + frame.marks.len() > 0 {
            let as_of = v1::AsOf {
                offset: change.offset + 1,
                time: Some(timestamp_of_ms(change.time_ms)),
                revision: change.revision,
                frozen: hunt.frozen().is_some(),
                ..self.present
            };
            self.push(frame, as_of, change.time_ms);
        }
    }

    /// Returns the difference between `hunt` and the last frame, which `hunt` then replaces.
    fn next_frame(&mut self, hunt: &Hunt) -> v1::ScoreboardFrame {
        let concealed = (self.concealed.iter()).filter_map(|id| hunt.player(id)?.row());
        let concealed = concealed.count();
        let mut board = hunt.scoreboard(0, self.top + concealed);
        board.total -= concealed as u64;
        (board.rows).retain(|row| !self.concealed.contains(row.player));
        board.rows.truncate(self.top);
        for (row, rank) in board.rows.iter_mut().zip(1..) {
            row.rank = rank;
        }
        let followed = self
            .players
            .iter()
            .filter_map(|id| find_player(hunt, id)?.row());
        let rows = board.rows.into_iter().chain(followed);
        let rows: BTreeMap<_, _> = rows
            .map(|row| (row.player.to_owned(), row_to_proto(&row, &self.hunt)))
            .collect();

        let whole = self.rows.is_none();
        let mut before = self.rows.take().unwrap_or_default();
        let is_changed =
            |row: &&v1::ScoreboardRow| before.remove(&row.player).as_ref() != Some(row);
        let mut changed: Vec<_> = rows.values().filter(is_changed).cloned().collect();
        changed.sort_unstable_by_key(|row| row.rank);
        self.rows = Some(rows);
        v1::ScoreboardFrame {
            whole,
            rows: changed,
            gone: before.into_keys().collect(),
            total: board.total,
            marks: std::mem::take(&mut self.marks),
            marks_left_out: std::mem::take(&mut self.marks_left_out),
            ..v1::ScoreboardFrame::default()
        }
    }

    fn push(&mut self, mut frame: v1::ScoreboardFrame, as_of: v1::AsOf, time_ms: u64) {
        (frame.as_of, frame.time) = (Some(as_of), Some(timestamp_of_ms(time_ms)));
        self.bytes += frame.encoded_len();
        self.frames.push(frame);
    }
}
