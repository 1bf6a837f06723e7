//! A batch: its session's checks, its expectations, and its events.

use super::{ApplyContext, Scratch, VALIDATED};
use crate::codec::batch::{BatchRef, Body};
use crate::codec::definition::EncodedDefinition;
use crate::codec::entry::EncodedCommandRef;
use crate::codec::event::{EventRef, KindRef};
use crate::hunt::{Hunt, Position, Rules};
use crate::outcome::StoredOutcome;
use crate::record::changes::Judged;
use crate::reject::Rejection;
use crate::sessions::{Admission, Key, Place, StoredResult};
use crate::{BatchOutcome, BatchResult, EventType, ExpectedRevision, Refusal, RejectReason};

impl<'e> ApplyContext<'_, 'e> {
    pub(super) fn batch(
        &mut self,
        batch: &BatchRef<'e>,
        command: &EncodedCommandRef<'e>,
    ) -> BatchResult {
        if self.view.erasures.end_offset > 0 {
            self.note_erased_texts(batch, command);
        }
        let payload_hash = batch.payload_hash();
        let admission = match (batch.key_owner, self.forked_since(batch.epoch)) {
            // A restore keeps a key exactly if it keeps the key's events.
            (Some(owner), _) => self.admit_key(batch, Key::new(batch.session, owner)),
            (None, Some(forked)) => Admission::Refused(Refusal::Forked(forked)),
            (None, None) => self.sessions().admit(batch, payload_hash),
        };
        match admission {
            Admission::Apply(place) => self.apply_batch(batch, command, place, payload_hash),
            Admission::Refused(refusal) => self.refuse(refusal),
            Admission::Duplicate(result) => self.repeat_result(batch, result),
            Admission::DuplicateDropped(log_index) => {
                // A batch for another partition cannot have been applied here, so its retry must
                // not be reported as a duplicate once its refusal is no longer stored.
                if let Some(position) = self.foreign_hunt(command) {
                    return self.refuse(self.not_here(batch, position));
                }
                self.scratch.record.duplicate(false);
                BatchResult::DuplicateDropped { log_index }
            }
        }
    }

    fn refuse(&mut self, refusal: Refusal) -> BatchResult {
        self.scratch.record.refused(&refusal);
        BatchResult::Refused(refusal)
    }

    /// Answers a retried batch with its original result.
    fn repeat_result(&mut self, batch: &BatchRef<'e>, mut result: StoredResult) -> BatchResult {
        let body = Body::decode(batch.body).expect(VALIDATED);
        if !result.kept.fits(&body, batch.events_hash().is_some()) {
            let sequence = batch.sequence;
            return self.refuse(match batch.key_owner {
                Some(_) => result.key_reused(),
                None => Refusal::PayloadMismatch { sequence },
            });
        }
        match &mut result.kept {
            StoredOutcome::RevisionMismatch {
                expectation,
                actual,
            } => return self.refuse(mismatch(batch, *expectation, *actual)),
            StoredOutcome::NotHere { position } => {
                return self.refuse(self.not_here(batch, *position));
            }
            &mut StoredOutcome::AckStale { position, why } => {
                return self.refuse(Refusal::AckStale { position, why });
            }
            StoredOutcome::Plain { base_revision, .. } => {
                planted!(outcomes_not_recorded(base_revision, || self.hunts[0].revision));
            }
            StoredOutcome::Outcomes(_) | StoredOutcome::Rejected(_) | StoredOutcome::Dropped => {}
        }
        self.scratch.record.duplicate(true);
        BatchResult::Duplicate(BatchOutcome {
            log_index: result.log_index,
            time_ms: result.time_ms,
            kept: result.kept,
            body: self.bytes.slice_ref(batch.body),
        })
    }

    fn apply_batch(
        &mut self,
        batch: &BatchRef<'e>,
        command: &EncodedCommandRef<'e>,
        place: Place,
        payload_hash: u64,
    ) -> BatchResult {
        // Maps the batch's hunts to indexes into the entry's hunts.
        let body = Body::decode(batch.body).expect(VALIDATED);
        let mut indexes = command.hunts;
        let mut hunts = std::mem::take(&mut self.scratch.hunts);
        hunts.clear();
        while let Some(index) = indexes.next().expect(VALIDATED) {
            hunts.push(index);
        }

        // Accepts or rejects each event, provided that all hunts belong here, all expected
        // revisions match, an atomic batch passes its trial, and all acknowledgements hold.
        let first_offset = self.view.end_offset;
        let sent = body.events.remaining();
        let is_atomic = batch.is_atomic() && !planted!(AtomicBatchAppliedInPart);
        let acks = batch.acks().expect(VALIDATED);
        let kept = if let Some(position) = self.foreign_hunt(command) {
            self.scratch.record.not_here(position);
            // A key stays unused, since the node that routed the batch may have been out of date.
            if matches!(place, Place::Key(_)) || planted!(NotHereNotRecorded) {
                return BatchResult::Refused(self.not_here(batch, position));
            }
            StoredOutcome::NotHere { position }
        } else if let Some((expectation, actual)) = self.unexpected_revision(&body, &hunts) {
            self.scratch.record.revision_mismatch(expectation, actual);
            planted!(acks_despite_refusal(
                || self.acknowledge(batch, &acks, &body, &hunts)
            ));
            StoredOutcome::RevisionMismatch {
                expectation,
                actual,
            }
        } else if is_atomic && let Err(event) = self.trial(batch, &body, &hunts) {
            self.scratch.record.batch_rejected(event);
            self.scratch.rejected.push(event.reason);
            StoredOutcome::Rejected(event)
        } else if let Err((position, why)) = self.acknowledge(batch, &acks, &body, &hunts) {
            self.scratch.record.ack_stale(position, why);
            StoredOutcome::AckStale { position, why }
        } else {
            let rejected_before = self.scratch.rejected.len();
            let outcome = self.events(body, &hunts, payload_hash);
            self.count_rejected_effects(&acks, self.scratch.rejected.len() - rejected_before);
            outcome
        };
        self.scratch.hunts = hunts;

        // Stores the result, for retries. It differs from the response only below feature level 3.
        let (kept, stored) = self.with_names(kept);
        let is_too_large = stored.is_none();
        let (log_index, time_ms) = (self.log_id.index, self.view.time_ms);
        let result = StoredResult {
            payload_hash,
            log_index,
            time_ms,
            kept: stored.unwrap_or(StoredOutcome::Dropped),
        };
        match place {
            Place::Session { slot } => {
                let accepted = u32::try_from(self.view.end_offset - first_offset);
                let rejected = sent - accepted.expect("at most the batch's events");
                self.sessions().applied(slot, result, rejected);
            }
            Place::Key(key) => self.use_key(batch, key, result),
        }
        if is_too_large && matches!(place, Place::Session { .. }) {
            self.sessions().drop_results_beyond(0);
        }

        match kept {
            StoredOutcome::RevisionMismatch {
                expectation,
                actual,
            } => BatchResult::Refused(mismatch(batch, expectation, actual)),
            StoredOutcome::NotHere { position } => {
                BatchResult::Refused(self.not_here(batch, position))
            }
            StoredOutcome::AckStale { position, why } => {
                BatchResult::Refused(Refusal::AckStale { position, why })
            }
            kept => BatchResult::Applied(BatchOutcome {
                log_index,
                time_ms,
                kept,
                body: self.bytes.slice_ref(batch.body),
            }),
        }
    }

    /// Returns the position of the command's first hunt that belongs to another partition.
    /// A hunt that exists here was checked when it was created, and is not hashed again.
    fn foreign_hunt(&self, command: &EncodedCommandRef<'_>) -> Option<u32> {
        let pools = &self.view.pools;
        let mut count = pools.layout.total();
        planted!(slot_not_checked(&mut count));
        if count == 1 && !pools.has_reservations() {
            return None;
        }
        let mut indexes = command.hunts;
        let hunts = std::iter::from_fn(|| indexes.next().expect(VALIDATED));
        (0..).zip(hunts).find_map(|(position, index)| {
            let is_foreign = self.hunts[index].slot.is_none()
                && !pools.admits(self.view.partition, self.entry.hunts()[index]);
            is_foreign.then_some(position)
        })
    }

    fn not_here(&self, batch: &BatchRef<'_>, position: u32) -> Refusal {
        let body = Body::decode(batch.body).expect(VALIDATED);
        let hunt = body.hunts.name(position as usize);

        Refusal::NotHere {
            hunt: hunt.to_owned(),
            partition: self.view.layout().partition_of(hunt),
            partitions: self.view.partition_count(),
        }
    }

    /// Returns the position of the first expected revision that does not hold, and the
    /// hunt's actual revision.
    fn unexpected_revision(&self, body: &Body<'_>, hunts: &[usize]) -> Option<(u32, u64)> {
        (0..)
            .zip(&body.expected)
            .find_map(|(position, &(hunt, expected))| {
                let touched = &self.hunts[hunts[hunt]];
                let actual = match (expected, touched.slot) {
                    (ExpectedRevision::StateExactly(_), Some(slot)) => {
                        self.view.hunts.at(slot).state_revision
                    }
                    _ => touched.revision,
                };
                (actual != expected.revision()).then_some((position, actual))
            })
    }

    /// Accepts or rejects each event of an admitted batch.
    fn events(&mut self, body: Body<'e>, hunts: &[usize], payload_hash: u64) -> StoredOutcome {
        // The offset and the revisions before the batch. A single hunt needs no allocation.
        let first_offset = self.view.end_offset;
        let mut revisions = Vec::new();
        let single = if let [hunt] = hunts {
            Some(self.hunts[*hunt].revision)
        } else {
            revisions.extend(hunts.iter().map(|&hunt| self.hunts[hunt].revision));
            None
        };

        // Each event is accepted or rejected individually.
        self.scratch.names.level = self.view.level;
        self.scratch.runs.clear();
        let mut events = body.events;
        let are_accepted = self.accept_without_decoding(hunts, events.remaining());
        while !are_accepted && let Some(event) = events.next_with_bytes() {
            let (event, bytes) = event.expect(VALIDATED);
            let index = hunts[event.hunt_index];
            let decided = self.decide_event(index, &event, bytes);
            let scratch = &mut *self.scratch;
            match decided {
                Ok(()) => {
                    self.view.end_offset += 1;
                    let touched = &mut self.hunts[index];
                    touched.revision += 1;
                    touched.changed = true;
                    scratch.runs.accepted(&scratch.effects);
                }
                Err(rejection) => {
                    scratch.runs.rejected(rejection);
                    scratch.rejected.push(rejection.reason);
                }
            }
        }

        // The outcomes, for the record and for the session. A plain one is accepted without effects.
        let scratch = &mut *self.scratch;
        let plain = scratch.runs.all_plain();
        scratch.record.applied(&mut scratch.runs, payload_hash);
        if let (Some(events), Some(base_revision)) = (plain, single) {
            return StoredOutcome::Plain {
                first_offset,
                base_revision,
                events: u32::try_from(events).expect("decoded from a u32"),
            };
        }
        let bases = single
            .as_ref()
            .map_or(revisions.as_slice(), std::slice::from_ref);
        StoredOutcome::Outcomes(scratch.runs.positioned(first_offset, bases).into())
    }

    /// Accepts or rejects one event of the entry's hunt `index`. `bytes` is the event's encoding.
    #[inline]
    fn decide_event(
        &mut self,
        index: usize,
        event: &EventRef<'e>,
        bytes: &[u8],
    ) -> Result<(), Rejection> {
        let touched = &self.hunts[index];
        if matches!(event.kind, KindRef::Custom { .. }) {
            self.scratch.effects.clear();
            if let Some(slot) = touched.slot.filter(|_| touched.has_erased) {
                let hunt = self.view.hunts.at(slot);
                hunt.check_not_erased(event.player, EventType::Custom)?;
            }
            return Ok(touched.check_custom(self.view.level)?);
        }

        // The record lists rejected events too, because a what-if may accept them.
        let at = self.position(touched.revision);
        self.hunts[index].judged = true;
        let decided = self.by_rules(index, event, at);
        let judged = Judged::Client(bytes, decided.err().map(|rejection| rejection.reason));
        let record = &mut self.scratch.record;
        record.change(event.hunt, at.offset, at.revision, judged);
        decided?;

        match event.kind.event_type() {
            EventType::PlayerErased => self.erased.push((at.offset, event.hunt, event.player)),
            EventType::HuntDeleted => self.erased.push((at.offset, event.hunt, "")),
            _ => {}
        }
        self.scratch.note_topics(event.kind.event_type());
        Ok(())
    }

    /// Accepts all `count` events of a batch, and returns true, if their content cannot affect the outcome.
    /// That holds for `Custom` events of one hunt that takes them from every player.
    fn accept_without_decoding(&mut self, hunts: &[usize], count: u32) -> bool {
        let &[index] = hunts else { return false };
        let touched = &mut self.hunts[index];
        if !self.has_only_custom_events
            || touched.has_erased
            || touched.check_custom(self.view.level).is_err()
        {
            return false;
        }
        self.view.end_offset += u64::from(count);
        touched.revision += u64::from(count);
        touched.changed |= count > 0;
        for _ in 0..count {
            self.scratch.runs.plain();
        }
        true
    }

    /// Accepts or rejects an event of any kind but `Custom`, and leaves its effects in the
    /// scratch buffers.
    fn by_rules(
        &mut self,
        index: usize,
        event: &EventRef<'e>,
        at: Position,
    ) -> Result<(), Rejection> {
        let view = &mut *self.view;
        let touched = &mut self.hunts[index];
        let Scratch { effects, names, .. } = &mut *self.scratch;
        effects.clear();

        let slot = match (touched.slot, event.kind) {
            (Some(slot), _) => slot,
            (None, _) if touched.is_deleted => return Err(RejectReason::HuntDeleted.into()),
            (None, KindRef::HuntCreated(definition)) => {
                let rules = rules_of_new_hunt(definition, view.has_room_for_hunt(0))?;
                let slot = view.hunts.add(Hunt::created(event.hunt.into(), rules, at));
                self.hunt_names.insert(slot, |slot| view.hunts.id(slot));
                touched.follow(slot, view.hunts.at(slot));
                return Ok(());
            }
            (None, _) => return Err(RejectReason::HuntUnknown.into()),
        };
        view.hunts.change(slot, |hunt| {
            let decided = hunt.apply(event, at, &view.limits, names, effects);
            touched.follow(slot, hunt);
            decided
        })
    }
}

/// Returns the rules of a hunt that is to be created, if the partition `has_room`.
pub(super) fn rules_of_new_hunt(
    definition: EncodedDefinition<'_>,
    has_room: bool,
) -> Result<Rules, RejectReason> {
    let definition = definition.decode().expect(VALIDATED);
    let rules = Rules::new(definition).map_err(|_| RejectReason::DefinitionInvalid)?;
    has_room.then_some(rules).ok_or(RejectReason::HuntsFull)
}

fn mismatch(batch: &BatchRef<'_>, expectation: u32, actual: u64) -> Refusal {
    let expectations = batch.expected().expect(VALIDATED);
    let (hunt, expected) = expectations[expectation as usize];
    Refusal::RevisionMismatch {
        hunt: hunt.to_owned(),
        expected,
        actual,
    }
}
