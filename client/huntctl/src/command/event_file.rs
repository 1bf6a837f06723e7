//! Appending any number of events, round by round.
//!
//! A round is sent once the one before is applied. So when one fails, all lines before it are applied,
//! and none after it. Under --resume the batches are numbered from 1, so each partition's last sequence
//! tells a repeated command where to continue. The cluster also counts their rejected events (I58).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use huntlog_client::proto::{ErrorReason, RejectReason};
use huntlog_client::{
    AppendError, Appended, Cause, Client, Disposition, Producer, Reason, SessionOptions, Ticket,
};
use huntlog_util::text::printable;

use super::event_rounds::{Round, Rounds};
use super::event_spool::{Place, Spool};
use crate::append::{
    check_none_rejected, count_rejected, describe_outcome, explain_once, not_opened,
    outcomes_document, outcomes_of,
};
use crate::failure::Failure;
use crate::interrupt::{self, Interruption};
use crate::output::{self, Format};

pub(super) struct Session {
    pub(super) name: String,
    /// Whether the session belongs to these events alone, so that its batches need not be sent again.
    pub(super) is_resumable: bool,
}

/// Appends the events, and prints the outcome of each. A failure says which lines are applied.
pub(super) async fn append(
    client: &Client,
    format: Format,
    session: &Session,
    spool: Spool,
) -> Result<(), Failure> {
    let total = spool.count;
    let layout = client.layout().await.map_err(not_opened)?;
    let mut sender = Sender {
        client,
        session,
        interruption: interrupt::listen(client.timeout())?,
        fingerprint: if session.is_resumable {
            spool.fingerprint(&layout)
        } else {
            0
        },
        producers: BTreeMap::new(),
        old: 0,
        unapplied: None,
        in_doubt: None,
    };
    let mut printer = Printer {
        format,
        partition_count: layout.total(),
        rejected: 0,
        explained: BTreeSet::new(),
        failure: None,
    };
    let sent = sender.send_all(Rounds::new(spool), &mut printer).await;
    let rejected_before = sender.rejected_before();
    if sender.old > 0 {
        let unknown = match rejected_before {
            Some(0) => "all were accepted".to_owned(),
            Some(count) => {
                format!("{count} of them were rejected, and this name does not send them again")
            }
            None => {
                "that was before feature level 14, so it is unknown how many of them were rejected"
                    .to_owned()
            }
        };
        let events = output::counted(sender.old, "event");
        output::print_message(&format!(
            "skipped {events} that an earlier run has sent; {unknown}"
        ));
    }
    match (sent, printer.failure) {
        (Err(failure), _) => Err(sender.advise(failure)),
        (Ok(()), Some(failure)) if !failure.is_silent() => {
            Err(failure.after("all lines are applied"))
        }
        (Ok(()), _) => match rejected_before {
            Some(before) => check_none_rejected(before + printer.rejected, total),
            None => check_none_rejected(printer.rejected, total - sender.old),
        },
    }
}

/// A batch that has been submitted.
struct Submitted {
    partition: u32,
    sequence: u64,
    ticket: Result<Ticket<Appended>, AppendError>,
}

struct Sender<'a> {
    client: &'a Client,
    session: &'a Session,
    interruption: Arc<Interruption>,
    fingerprint: u64,
    /// Each partition's producer, and the sequence of its last batch so far.
    producers: BTreeMap<u32, (Producer, u64)>,
    /// The number of events that an earlier run has applied.
    old: usize,
    /// The event from which on this run has applied none; `None` if there is no such event.
    unapplied: Option<Place>,
    /// The first event before that one which may not be applied.
    in_doubt: Option<Place>,
}

impl Sender<'_> {
    /// Returns the number of events that the rules have rejected in earlier runs, if it is known.
    fn rejected_before(&self) -> Option<usize> {
        let producers = self.producers.values().map(|(producer, _)| producer);
        let resumed = producers.filter(|it| self.session.is_resumable && it.last_sequence() > 0);
        resumed.map(|it| Some(it.rejected_before()? as usize)).sum()
    }

    async fn send_all(&mut self, mut rounds: Rounds, printer: &mut Printer) -> Result<(), Failure> {
        self.unapplied = rounds.peek()?;
        if self.session.is_resumable {
            // Another file need not share a partition with this one, so the name is always taken here.
            self.open(0).await?;
        }
        let (mut round, mut applied) = (
            rounds.next(self.client).await,
            (Round::default(), BTreeMap::new()),
        );
        while let Some(first) = self.unapplied {
            let submitted = match round {
                _ if self.interruption.is_requested() => {
                    Err(Failure::Other("interrupted".to_owned()))
                }
                Ok(round) => self.submit(first, round).await,
                Err(failure) => Err(failure),
            };
            // The cluster works on this round while the last one is printed and the next one is read.
            printer.print(&applied.0, &applied.1);
            let (sent, submitted) = submitted?;
            self.unapplied = sent.after;
            round = rounds.next(self.client).await;
            let (appended, result) = self.wait(first, &sent, submitted).await;
            if result.is_err() {
                printer.print(&sent, &appended);
                return result;
            }
            applied = (sent, appended);
        }
        printer.print(&applied.0, &applied.1);
        Ok(())
    }

    async fn open(&mut self, partition: u32) -> Result<(), Failure> {
        if self.producers.contains_key(&partition) {
            return Ok(());
        }
        let (name, options) = (
            &self.session.name,
            SessionOptions {
                fingerprint: self.fingerprint,
                ..SessionOptions::default()
            },
        );
        let opened = self.client.at(partition).session_with(name, options).await;
        let producer = opened.map_err(|error| match not_opened(error) {
            Failure::NodeRefused(reason @ Reason::Known(ErrorReason::PayloadMismatch), _) => {
                let why = "the name of --resume was used for other events (PAYLOAD_MISMATCH): \
                    give the same file, and add no pool for its hunts in between; under another name, all lines are applied anew";
                Failure::NodeRefused(reason, why.to_owned())
            }
            failure => failure,
        })?;
        let sequence = if self.session.is_resumable {
            0
        } else {
            producer.last_sequence()
        };
        self.producers.insert(partition, (producer, sequence));
        Ok(())
    }

    /// Submits all batches of a round that begins at `first`, or none.
    async fn submit(
        &mut self,
        first: Place,
        mut round: Round,
    ) -> Result<(Round, Vec<Submitted>), Failure> {
        for &partition in round.batches.keys() {
            self.open(partition).await?;
        }
        let rest = round
            .after
            .map_or_else(String::new, |after| format!(", and none from {after} on"));
        self.interruption.set_progress(format!(
            "all lines before {first} are applied{rest}; the others may or may not be"
        ));
        let mut submitted = Vec::new();
        for (&partition, batch) in &mut round.batches {
            let (producer, last) = self.producers.get_mut(&partition).expect("opened above");
            *last += 1;
            let (sequence, events) = (*last, std::mem::take(&mut batch.events));
            if sequence <= producer.last_sequence() {
                self.old += events.len();
                continue;
            }
            let ticket = producer.append_at(sequence, events, Vec::new()).await;
            submitted.push(Submitted {
                partition,
                sequence,
                ticket,
            });
        }
        Ok((round, submitted))
    }

    /// Returns the new outcomes of a round that begins at `first`. Its failure names each failed batch.
    async fn wait(
        &mut self,
        first: Place,
        round: &Round,
        submitted: Vec<Submitted>,
    ) -> (BTreeMap<u32, Appended>, Result<(), Failure>) {
        let (mut appended, mut failures, mut not_applied) = (BTreeMap::new(), Vec::new(), 0);
        for Submitted {
            partition,
            sequence,
            ticket,
        } in submitted
        {
            match async { ticket?.await }.await {
                Ok(batch) => _ = appended.insert(partition, batch),
                Err(error) => {
                    not_applied += usize::from(error.disposition() != Disposition::Unknown);
                    let place = round.batches[&partition].places[0];
                    let places = self.in_doubt.into_iter().chain([place]);
                    self.in_doubt = places.min_by_key(|it| it.index);
                    failures.push(self.name_lines(round, partition, sequence, error));
                }
            }
        }
        if not_applied == round.batches.len() {
            self.unapplied = Some(first);
            self.in_doubt = None;
        }
        // An unknown outcome decides the exit status.
        failures.sort_by_key(|failure| matches!(failure, Failure::Unavailable(_)));
        let last = failures.pop();
        failures
            .iter()
            .for_each(|failure| output::print_message(&failure.to_string()));
        (appended, last.map_or(Ok(()), Err))
    }

    fn name_lines(
        &self,
        round: &Round,
        partition: u32,
        sequence: u64,
        error: AppendError,
    ) -> Failure {
        let (name, places) = (&self.session.name, &round.batches[&partition].places);
        let mut lines = format!("{} to {}", places[0], places[places.len() - 1]);
        if round.batches.len() > 1 {
            lines += &format!(", those of partition {partition}");
        }
        let mut advice = String::new();
        if let AppendError::Unknown { cause } = &error {
            // A repeat settles the outcome, so the library's advice to read the log does not apply.
            if self.session.is_resumable {
                return Failure::Unavailable(format!("{lines}: unknown whether applied: {cause}"));
            }
            advice = format!(
                "\nthey are applied if `huntctl session list --partition {partition}` shows {name} at sequence {sequence}"
            );
        } else if let Some(place) = refused_event(&error).and_then(|index| places.get(index)) {
            advice = format!("\nthat event is at {place}");
        }
        Failure::from(error).reworded(|why| format!("{lines}: {why}{advice}"))
    }

    /// Adds to `failure` how to go on.
    fn advise(&self, failure: Failure) -> Failure {
        let reason = match &failure {
            Failure::NodeRefused(Reason::Known(reason), ..) => Some(*reason),
            _ => None,
        };
        let advice = match (self.session.is_resumable, reason) {
            // No repeat gets past an invalid batch, and the corrected file needs another name.
            (false, _) | (true, Some(ErrorReason::Invalid)) => self.describe_rest(),
            (true, Some(ErrorReason::PayloadMismatch)) => return failure,
            (true, _) => "no line is applied twice if you repeat the command".to_owned(),
        };
        failure.reworded(|why| format!("{why}\n{advice}"))
    }

    fn describe_rest(&self) -> String {
        let Some(first) = self.in_doubt.or(self.unapplied) else {
            return "all lines are applied".to_owned();
        };
        if self.in_doubt.is_none() && first.index == 0 {
            return format!("{first} and all after it are not applied");
        }
        let skip = first.index;
        match (self.in_doubt, self.unapplied) {
            (None, _) => format!(
                "all lines before {first} are applied, and none from there on; to continue there, give --skip {skip}"
            ),
            // Any later place would lose the lines of the batch that has failed.
            (Some(_), after) => {
                let end = after.map_or_else(|| "the end".to_owned(), |it| it.to_string());
                format!(
                    "all lines before {first} are applied; to lose none of the others, give --skip {skip}, \
                    which repeats those up to {end} that are applied already; --resume avoids that"
                )
            }
        }
    }
}

/// Returns the position in its batch of the first event that a refusal names.
fn refused_event(error: &AppendError) -> Option<usize> {
    let Cause::Refused(refusal) = error.cause() else {
        return None;
    };
    let (field, _) = refusal.violations.first()?;
    let rest = field.strip_prefix("batch.events[")?;
    rest.split_once(']')?.0.parse().ok()
}

struct Printer {
    format: Format,
    partition_count: u32,
    rejected: usize,
    explained: BTreeSet<RejectReason>,
    /// The first failure of the output, which does not stop the events.
    failure: Option<Failure>,
}

impl Printer {
    /// Prints the outcomes of a round's batches, in the order of the input.
    fn print(&mut self, round: &Round, appended: &BTreeMap<u32, Appended>) {
        self.rejected += appended.values().map(count_rejected).sum::<usize>();
        let mut left = BTreeMap::from_iter(
            appended
                .iter()
                .map(|(partition, it)| (partition, outcomes_of(it).iter())),
        );
        let mut lines = Vec::new();
        for partition in &round.partitions {
            let Some(outcome) = left.get_mut(partition).and_then(Iterator::next) else {
                continue;
            };
            let batch = &appended[partition];
            lines.push(printable(&match self.format {
                Format::Json => outcomes_document(batch, std::slice::from_ref(outcome)).to_string(),
                Format::Table => describe_outcome(batch, outcome, self.partition_count),
            }));
        }
        if self.failure.is_none() && !lines.is_empty() {
            self.failure = output::write(&lines.join("\n")).err();
        }
        if self.format == Format::Table {
            let outcomes = appended
                .values()
                .flat_map(|it| it.outcomes.iter().flatten());
            outcomes.for_each(|outcome| explain_once(outcome, &mut self.explained));
        }
    }
}
