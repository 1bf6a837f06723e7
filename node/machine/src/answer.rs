//! The rules for comparing answers. Right answers are stored only as salted hashes.

use std::borrow::Cow;

use sha2::{Digest as _, Sha256};
use unicase::UniCase;
use unicode_normalization::UnicodeNormalization as _;
use unicode_properties::{GeneralCategory, GeneralCategoryGroup, UnicodeGeneralCategory as _};

use crate::digit_groups;
use crate::id::is_ignorable;
use crate::level::{FIRST_LEVEL, LEVEL_CASE_FOLDING, LEVEL_DIGIT_GROUPS, LEVEL_RANKS, LEVEL_SIGNS};
use crate::limits::FOLDED_ANSWER_BYTES_MAX;
use crate::signs::{keep_signs, mark_exponents};
use crate::{spelled, unicode_17};

/// A rule for comparing answers.
///
/// The first two rules give an ASCII answer the same normal form, and so the same hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum AnswerRule {
    /// Comparison by [`normalise`]. The log holds this normal form of each attempt.
    #[default]
    UpperCase,
    /// Comparison by Unicode NFKC and full case folding. Only letters, digits and their
    /// marks are compared. STRAẞE, straße and strasse are equal, and words with different
    /// marks differ. The dot above an i is ignored, so İ and i are equal; ı is another
    /// letter.
    ///
    /// Attempts are folded when they are applied, not before they are logged. A retry must
    /// be logged with the same bytes, even by a node that does not know the hunt's rule
    /// yet. Because folding is part of applying the log, the Unicode tables of this rule
    /// must stay the same in every release.
    CaseFolding,
    /// Comparison byte by byte. It is the rule of single clues, never of a hunt.
    Exact,
    /// As [`Self::CaseFolding`], but the signs that tell answers apart count too: -5 is not 5,
    /// 3.14 is not 31.4, and C# is not C++.
    Signs,
    /// As [`Self::CaseFolding`], but without accents, and with the gaps between digits and a few signs.
    /// The leader adds other spellings of each right answer.
    DigitGroups,
}

impl AnswerRule {
    /// Returns the rule that a new hunt gets by default at feature level `level`.
    #[must_use]
    pub fn newest(level: u32) -> Self {
        match level {
            LEVEL_DIGIT_GROUPS.. => Self::DigitGroups,
            LEVEL_SIGNS.. => Self::Signs,
            _ => Self::CaseFolding,
        }
    }

    #[must_use]
    pub fn number(self) -> u32 {
        match self {
            Self::UpperCase => 1,
            Self::CaseFolding => 2,
            Self::Exact => 3,
            Self::Signs => 4,
            Self::DigitGroups => 5,
        }
    }

    #[must_use]
    pub fn from_number(number: u32) -> Option<Self> {
        match number {
            1 => Some(Self::UpperCase),
            2 => Some(Self::CaseFolding),
            4 => Some(Self::Signs),
            5 => Some(Self::DigitGroups),
            _ => None,
        }
    }

    /// Returns the lowest feature level at which a log may hold a definition with this
    /// rule.
    pub(crate) fn level(self) -> u32 {
        match self {
            Self::UpperCase => FIRST_LEVEL,
            Self::CaseFolding => LEVEL_CASE_FOLDING,
            Self::Exact => LEVEL_RANKS,
            Self::Signs => LEVEL_SIGNS,
            Self::DigitGroups => LEVEL_DIGIT_GROUPS,
        }
    }

    /// Returns the answer's normal form, which equal answers share.
    #[must_use]
    pub fn normalise(self, answer: &str) -> String {
        match self {
            Self::CaseFolding if is_folded(answer) => fold(answer),
            Self::Exact => answer.to_owned(),
            Self::Signs if may_have_signs(answer) => fold_with_signs(answer),
            Self::DigitGroups if may_have_groups(answer) => digit_groups::normalise(answer),
            _ => normalise(answer),
        }
    }

    /// Returns the SHA-256 hash over the salt and the normal form.
    #[must_use]
    pub fn hash(self, salt: &[u8], answer: &str) -> [u8; 32] {
        hash_normalised(hash_salt(salt), &self.normalise(answer))
    }

    /// Returns the bytes of a hash in which a right attempt equals a stored answer.
    pub(crate) fn compared(self, hash: &[u8; 32]) -> &[u8] {
        match self {
            Self::DigitGroups => spelled::form_part(hash),
            _ => hash,
        }
    }

    /// Returns the normal form of an attempt under this rule. `logged` is the form stored in
    /// the log, which always follows [`Self::UpperCase`].
    pub(crate) fn of_attempt<'a>(self, answer: &'a str, logged: &'a str) -> Cow<'a, str> {
        match self {
            Self::CaseFolding if is_folded(answer) => fold(answer).into(),
            Self::Exact => answer.into(),
            Self::Signs if may_have_signs(answer) => fold_with_signs(answer).into(),
            Self::DigitGroups if may_have_groups(answer) => digit_groups::normalise(answer).into(),
            _ => logged.into(),
        }
    }
}

/// Returns whether case folding applies to an answer. ASCII answers are not folded, because
/// both rules give the same result. Long answers are not folded, because a batch of them would
/// stall the log.
fn is_folded(answer: &str) -> bool {
    !answer.is_ascii() && answer.len() <= FOLDED_ANSWER_BYTES_MAX
}

/// Returns whether [`AnswerRule::Signs`] applies to an answer, by the same reasons as [`is_folded`].
fn may_have_signs(answer: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b' ';
    answer.len() <= FOLDED_ANSWER_BYTES_MAX && !answer.bytes().all(is_plain)
}

/// Returns whether [`AnswerRule::DigitGroups`] applies to an answer, by the same reasons as [`is_folded`].
fn may_have_groups(answer: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphabetic() || byte == b' ';
    answer.len() <= FOLDED_ANSWER_BYTES_MAX && !answer.bytes().all(is_plain)
}

/// Returns the normal form by [`AnswerRule::CaseFolding`].
fn fold(answer: &str) -> String {
    fold_case(answer, false)
}

/// Returns the normal form by [`AnswerRule::Signs`].
fn fold_with_signs(answer: &str) -> String {
    keep_signs(&fold_case(&mark_exponents(answer), true))
}

/// Folds the letters, digits and marks of an answer. Its other visible characters stay if
/// `keeps_others` is set.
pub(crate) fn fold_case(answer: &str, keeps_others: bool) -> String {
    let decomposed: String = answer.nfkd().collect();
    let folded = UniCase::unicode(decomposed).to_folded_case();
    let mut letter = None;
    folded
        .nfkd()
        .filter(|&character| match character.general_category_group() {
            _ if is_ignorable(character) => false,
            GeneralCategoryGroup::Letter | GeneralCategoryGroup::Number => {
                letter = Some(character);
                true
            }
            GeneralCategoryGroup::Mark => {
                character.general_category() != GeneralCategory::EnclosingMark
                    && (character, letter) != ('\u{307}', Some('i'))
            }
            _ => keeps_others,
        })
        .nfc()
        // Convert ASCII letters to upper case, to agree with `AnswerRule::UpperCase`.
        .map(|character| character.to_ascii_uppercase())
        .collect()
}

/// Returns the normal form by [`AnswerRule::UpperCase`]: Unicode NFKC in upper case,
/// letters and digits only.
///
/// The conversion to upper case can undo NFKC, so NFKC is applied again. The result
/// is computed before an answer is logged, never while the log is applied.
#[must_use]
pub fn normalise(answer: &str) -> String {
    if answer.is_ascii() {
        return answer
            .bytes()
            .filter(u8::is_ascii_alphanumeric)
            .map(|byte| char::from(byte.to_ascii_uppercase()))
            .collect();
    }
    answer
        .nfkc()
        .flat_map(unicode_17::to_uppercase)
        .nfkc()
        .filter(|character| unicode_17::is_alphanumeric(*character))
        .collect()
}

/// Returns the SHA-256 hash over the salt and the [`normalise`]d answer.
#[must_use]
pub fn answer_hash(salt: &[u8], answer: &str) -> [u8; 32] {
    AnswerRule::UpperCase.hash(salt, answer)
}

/// Starts an answer's hash by feeding the salt to a new hasher.
pub(crate) fn hash_salt(salt: &[u8]) -> Sha256 {
    Sha256::new().chain_update(salt)
}

/// Completes the hash of an answer that is normalised already.
pub(crate) fn hash_normalised(salted: Sha256, normalised: &str) -> [u8; 32] {
    salted.chain_update(normalised).finalize().into()
}

/// Derives the salt of a clue whose author gave none.
///
/// The salt follows from the ids alone, so that a retried request has the same bytes. It
/// still differs for each clue, so that no precomputed table of hashes serves for all
/// clues.
#[must_use]
pub fn derived_salt(hunt: &str, clue: &str) -> [u8; 16] {
    let hash: [u8; 32] = Sha256::new()
        .chain_update(b"huntlog answer salt v1\0")
        .chain_update(hunt.as_bytes())
        .chain_update(b"\0")
        .chain_update(clue.as_bytes())
        .finalize()
        .into();
    let mut salt = [0; 16];
    salt.copy_from_slice(&hash[..16]);
    salt
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn normalise_ignores_case_spacing_punctuation_and_width() {
        for same in [
            "open sesame",
            "OPEN-SESAME!",
            " Open\tSesame ",
            "ｏｐｅｎ ｓｅｓａｍｅ",
        ] {
            assert_eq!(normalise(same), "OPENSESAME", "{same:?}");
        }
        assert_eq!(normalise("Straße 5"), "STRASSE5");
        assert_eq!(normalise("Cafe\u{301}"), normalise("CAFÉ"));
        assert_eq!(normalise("ﬁve"), "FIVE");
        assert_eq!(normalise("…!?"), "");
        assert_eq!(normalise("東京 タワー"), "東京タワー");
    }

    /// [`normalise`] is not quite idempotent: where it drops a character between two marks,
    /// a second pass can reorder the marks. Hashes in logs depend on the order after the
    /// first pass, so `normalise` cannot be corrected.
    #[test]
    fn normalise_is_idempotent_up_to_canonical_equivalence() {
        let check = |answer: &str| {
            let once = normalise(answer);
            let twice: String = normalise(&once).nfd().collect();
            assert_eq!(twice, once.nfd().collect::<String>(), "{answer:?}");
        };
        check("\u{10eab}\u{fe72}");
        proptest::proptest!(|(answer in "\\PC*")| check(&answer));
    }

    fn folded(answer: &str) -> String {
        fold(answer)
    }

    #[test]
    fn full_case_folding_is_applied() {
        for same in [
            "STRAẞE",
            "straße",
            "Strasse",
            "ＳＴＲＡＳＳＥ!",
            "stra\u{200d}ße",
        ] {
            assert_eq!(folded(same), "STRASSE", "{same:?}");
        }
        assert_eq!(folded("ΣΊΣΥΦΟΣ"), folded("Σίσυφος"));
        assert_eq!(folded("É-tage"), folded("e\u{301}TAGE"));
        for same in ["İzmir", "izmir", "IZMIR", "i\u{307}zmir", "I\u{307}ZMIR"] {
            assert_eq!(folded(same), "IZMIR", "{same:?}");
        }
        assert_ne!(folded("kır"), folded("kir"));
        assert_eq!(folded("…!?"), "");
        assert_eq!(folded("1️⃣"), "1");
    }

    #[test]
    fn an_overlong_answer_is_compared_by_the_first_rule() {
        let rule = AnswerRule::CaseFolding;
        for (sharps, same) in [(FOLDED_ANSWER_BYTES_MAX / 3, true), (1_000, false)] {
            let (upper, lower) = ("ẞ".repeat(sharps), "ss".repeat(sharps));
            assert_eq!(rule.normalise(&upper) == rule.normalise(&lower), same);
            assert_eq!(
                rule.of_attempt(&upper, &normalise(&upper)),
                rule.normalise(&upper)
            );
        }
    }

    /// Case folding keeps marks; [`normalise`] drops those that are not alphanumeric.
    #[test]
    fn case_folding_keeps_combining_marks() {
        for (one, other) in [("ไม้", "ไม่"), ("क्या", "कया"), ("q\u{303}", "q")]
        {
            assert_eq!(normalise(one), normalise(other), "{one}, {other}");
            assert_ne!(folded(one), folded(other), "{one}, {other}");
        }
        assert_ne!(folded("schön"), folded("schon"));
    }

    /// Returns every assigned character, each between two letters, in strings of 256
    /// characters.
    fn characters() -> impl Iterator<Item = String> {
        let rows = (0..0x324_u32).chain(0xe00..0xe02);
        rows.map(|row| {
            (row << 8..(row + 1) << 8)
                .filter_map(char::from_u32)
                .flat_map(|character| ['é', character, 'i', '\u{307}'])
                .collect()
        })
    }

    /// Attempts are folded while the log is applied, so every release must fold them alike. If
    /// this test fails, the Unicode tables have changed. New tables need a new `AnswerRule`.
    #[test]
    fn folding_is_the_same_in_every_release() {
        let forms: Vec<String> = characters().map(|row| folded(&row)).collect();
        for form in &forms {
            assert_eq!(folded(form), *form);
        }
        let hash = xxhash_rust::xxh3::xxh3_64(forms.concat().as_bytes());
        assert_eq!(hash, 0xf06e_b2f1_9486_7789, "{hash:#x}");
    }

    /// Attempts are logged in the form that [`normalise`] returns, and a retried batch is
    /// recognised by its logged bytes, so that form must never change.
    #[test]
    fn the_first_rule_is_the_same_in_every_build() {
        let forms: String = characters().map(|row| normalise(&row)).collect();
        let hash = xxhash_rust::xxh3::xxh3_64(forms.as_bytes());
        assert_eq!(hash, 0x800c_9be9_e868_8610, "{hash:#x}");
    }

    #[test]
    fn case_folding_is_idempotent() {
        proptest::proptest!(|(answer in "\\PC*")| {
            let once = folded(&answer);
            proptest::prop_assert_eq!(folded(&once), once);
        });
        proptest::proptest!(|(answer in "[ -~]*")| {
            proptest::prop_assert_eq!(folded(&answer), normalise(&answer));
        });
    }

    #[test]
    fn answer_hashes_match_the_contract() {
        // printf 'saltOPENSESAME' | sha256sum
        let expected = "bd247d2e81bbe9e4f89805586d69a25877110357884c90b24ee89fe83305fa67";
        let hash = answer_hash(b"salt", "open sesame");
        let hex: String = hash.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, expected);
        assert_eq!(hash, answer_hash(b"salt", "OpenSesame"));
        assert_ne!(hash, answer_hash(b"pepper", "open sesame"));
    }

    #[test]
    fn derived_salts_differ_by_hunt_and_clue() {
        assert_eq!(derived_salt("h", "c"), derived_salt("h", "c"));
        assert_ne!(derived_salt("h", "c"), derived_salt("h", "d"));
        assert_ne!(derived_salt("hc", ""), derived_salt("h", "c"));
    }
}
