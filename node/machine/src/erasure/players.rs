//! A hunt's erased players, and the answers of theirs that stay.
//!
//! A what-if has to find an erased player's right answers, or an amendment would give that player's
//! treasures to a rival. So an answer stays if the organisers had ever called it right before the
//! erasure. A later change of the answers brings nothing back: another node may have blanked it.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;

use crate::answer::{hash_normalised, hash_salt};
use crate::codec::{DecodeError, Put, Reader};
use crate::limits::KEPT_ANSWERS_MAX;
use crate::spelled;
use crate::{AnswerRule, Clue, HuntDefinition};

#[derive(Debug, Clone, Default)]
pub(crate) struct ErasedPlayers {
    /// The offset of each player's erasure.
    pub(crate) offsets: OrdMap<Arc<str>, u64>,
    answers: OrdMap<Arc<str>, Vec<Answers>>,
    answer_count: usize,
}

/// The answers of one clue that are hashed in one way.
#[derive(Debug, Clone)]
struct Answers {
    rule: AnswerRule,
    salt: Vec<u8>,
    /// Each hash, with the offset at which it was noted.
    hashes: BTreeMap<[u8; 32], u64>,
}

impl ErasedPlayers {
    pub(crate) fn contains(&self, player: &str) -> bool {
        self.offsets.contains_key(player)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.offsets.is_empty() && self.answers.is_empty()
    }

    /// Notes answers of a clue of `definition` that are right, or were so until `offset`.
    pub(crate) fn note_answers(
        &mut self,
        definition: &HuntDefinition,
        clue: &Clue,
        hashes: &[[u8; 32]],
        offset: u64,
    ) {
        let (rule, salt) = (clue.answer_rule(definition.answer_rule), &clue.answer_salt);
        let room = KEPT_ANSWERS_MAX.saturating_sub(self.answer_count);
        if hashes.is_empty() || room == 0 {
            return;
        }
        let all = self.answers.entry(clue.id.as_str().into()).or_default();
        let place = (all.iter()).position(|it| it.rule == rule && it.salt == *salt);
        let place = place.unwrap_or_else(|| {
            let (salt, hashes) = (salt.to_vec(), BTreeMap::new());
            all.push(Answers { rule, salt, hashes });
            all.len() - 1
        });
        let known = &mut all[place].hashes;
        self.answer_count -= known.len();
        for hash in hashes.iter().take(room) {
            known.entry(*hash).or_insert(offset);
        }
        self.answer_count += known.len();
    }

    pub(crate) fn note_definition(&mut self, definition: &HuntDefinition, offset: u64) {
        for clue in &definition.clues {
            self.note_answers(definition, clue, &clue.answer_hashes, offset);
        }
    }

    /// Returns whether an attempt of an erased player stays. `logged` is its normal form in the log.
    pub(super) fn keeps(&self, player: &str, clue: &str, answer: &str, logged: &str) -> bool {
        self.answers.get(clue).into_iter().flatten().any(|it| {
            let hash = hash_normalised(hash_salt(&it.salt), &it.rule.of_attempt(answer, logged));
            let candidates = it.hashes.range(spelled::joined(&hash, &[0; 32])..);
            candidates
                .take_while(|(stored, _)| spelled::form_part(stored) == spelled::form_part(&hash))
                .filter(|(stored, _)| it.rule.compared(stored) == it.rule.compared(&hash))
                .any(|(_, noted)| *noted <= self.offsets[player])
        })
    }

    /// Returns the contents of a snapshot's frames: one for each player, and one for each clue.
    pub(crate) fn frames(&self) -> impl Iterator<Item = Vec<u8>> {
        let begin = |is_player: bool, id: &str| {
            let mut out = vec![is_player.into()];
            out.put_str(id);
            out
        };
        let players = self.offsets.iter().map(move |(player, offset)| {
            let mut out = begin(true, player);
            out.put_varint(*offset);
            out
        });
        players.chain(self.answers.iter().map(move |(clue, all)| {
            let mut out = begin(false, clue);
            out.put_list(all, |out, answers| {
                out.put_varint(answers.rule.number().into());
                out.put_bytes(&answers.salt);
                out.put_list(&answers.hashes, |out, (hash, offset)| {
                    out.put_raw(hash);
                    out.put_varint(*offset);
                });
            });
            out
        }))
    }

    pub(crate) fn read_frame(&mut self, reader: &mut Reader<'_>) -> Result<(), DecodeError> {
        let what = "erasure";
        let (is_player, id) = (reader.flag(what)?, Arc::from(reader.str(what)?));
        if is_player {
            self.offsets.insert(id, reader.varint(what)?);
            return Ok(());
        }
        let all = reader.list(what, |reader| {
            let rule = AnswerRule::from_number(reader.varint_u32(what)?);
            let salt = reader.bytes(what)?.to_vec();
            let hashes = reader.list(what, |it| Ok((it.array(what)?, it.varint(what)?)))?;
            Ok(Answers {
                rule: rule.unwrap_or(AnswerRule::Exact),
                salt,
                hashes: hashes.into_iter().collect(),
            })
        })?;
        self.answer_count += all.iter().map(|it| it.hashes.len()).sum::<usize>();
        self.answers.insert(id, all);
        Ok(())
    }
}
