//! Unicode rules for ids, which people must be able to tell apart.

use unicode_normalization::UnicodeNormalization as _;

/// Returns the id in Unicode's decomposed form (NFD), which macOS uses: an é is then an e
/// and an accent.
#[must_use]
pub fn decomposed(id: &str) -> String {
    id.nfd().collect()
}

/// Returns whether the character is invisible or looks like a space. Returns false for the
/// ordinary space.
#[must_use]
pub fn is_unseen(character: char) -> bool {
    // These characters render as blanks, but Unicode does not class them as ignorable.
    let is_blank = matches!(
        character,
        // The braille pattern without dots.
        '\u{2800}'
            // Marks around annotations.
            | '\u{fff9}'..='\u{fffb}'
            // Blank hieroglyphs.
            | '\u{13441}'..='\u{13442}'
            // The filler of the Khitan script.
            | '\u{16fe4}'
            // The notehead that is not drawn.
            | '\u{1d159}'
    );
    is_blank || is_ignorable(character) || (character.is_whitespace() && character != ' ')
}

/// Returns whether the character is invisible by itself. These are the characters with
/// Unicode's property `Default_Ignorable_Code_Point`: joiners, direction marks, fillers and
/// selectors.
///
/// The list must never change, because it is used to fold answers while the log is applied.
pub(crate) fn is_ignorable(character: char) -> bool {
    matches!(
        character,
        '\u{ad}'
            | '\u{34f}'
            | '\u{61c}'
            | '\u{115f}'..='\u{1160}'
            | '\u{17b4}'..='\u{17b5}'
            | '\u{180b}'..='\u{180f}'
            | '\u{200b}'..='\u{200f}'
            | '\u{202a}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}'
            | '\u{3164}'
            | '\u{fe00}'..='\u{fe0f}'
            | '\u{feff}'
            | '\u{ffa0}'
            | '\u{fff0}'..='\u{fff8}'
            | '\u{1bca0}'..='\u{1bca3}'
            | '\u{1d173}'..='\u{1d17a}'
            | '\u{e0000}'..='\u{e0fff}'
    )
}
