//! Input from files and standard input, and the positions that error messages name.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::path::Path;

use encoding_rs_io::DecodeReaderBytesBuilder;

/// Input that is not UTF-8, from this place on.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}: this is not UTF-8; save it as UTF-8")]
pub struct TextError(pub LineColumn);

/// The size limit of a file that people write, such as a definition.
pub const DOCUMENT_BYTES_MAX: u64 = 16 << 20;
/// The size limit of a file of events or guesses.
pub const DATA_BYTES_MAX: u64 = 2 << 30;
/// The most faults of one file that are described. Finding the line of each reads the file again.
pub const FAULTS_MAX: usize = 40;

/// Converts UTF-16 with a byte order mark to UTF-8, and passes all else on unchanged.
fn decoded(source: impl Read + Send + 'static) -> Box<dyn Read + Send> {
    Box::new(
        DecodeReaderBytesBuilder::new()
            .utf8_passthru(true)
            .build(source),
    )
}

/// Opens a text file, or standard input where `path` is `-`.
pub fn open(path: &Path) -> io::Result<Box<dyn Read + Send>> {
    Ok(match path == Path::new("-") {
        true => decoded(io::stdin()),
        false => decoded(File::open(path)?),
    })
}

/// Reads a text file of at most `bytes_max`, or standard input where `path` is `-`.
pub fn read(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    open(path)?.take(bytes_max + 1).read_to_end(&mut bytes)?;
    check_size("it", bytes.len() as u64, bytes_max).map(|()| bytes)
}

/// Does the same as [`read`], but takes `-` for the name of a file.
pub fn read_file(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    read(&Path::new(".").join(path), bytes_max)
}

/// Fails if `what`, such as "it", has more than `bytes_max`.
pub fn check_size(what: &str, bytes: u64, bytes_max: u64) -> io::Result<()> {
    if bytes > bytes_max {
        let why = format!("{what} is larger than the limit of {} MiB", bytes_max >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
    }
    Ok(())
}

/// Reads a file of at most `bytes_max` as [`text`].
pub fn read_text(path: &Path, bytes_max: u64) -> io::Result<String> {
    let bytes = read_file(path, bytes_max)?;
    let text = text(&bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error));
    text.map(str::to_owned)
}

/// Describes the first [`FAULTS_MAX`] of `faults`, and counts the others in a last line.
pub fn first_faults<T>(
    faults: impl IntoIterator<Item = T>,
    describe: impl FnMut(T) -> String,
) -> Vec<String> {
    let mut faults = faults.into_iter();
    let mut lines = Vec::from_iter(faults.by_ref().take(FAULTS_MAX).map(describe));
    lines.extend(
        Some(faults.count())
            .filter(|more| *more > 0)
            .map(|more| format!("and {more} more")),
    );
    lines
}

/// Decodes `bytes` as text, and drops the byte order mark that some programs write first.
pub fn text(bytes: &[u8]) -> Result<&str, TextError> {
    let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
    std::str::from_utf8(bytes).map_err(|error| {
        let good = String::from_utf8_lossy(&bytes[..error.valid_up_to()]);
        TextError(LineColumn::of(&good, good.len()))
    })
}

/// A position in a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LineColumn {
    /// The line, from 1.
    pub line: usize,
    /// The column, from 1, in characters.
    pub column: usize,
}

impl LineColumn {
    /// Returns the place of the byte at `offset`. An offset past the end stands for the end.
    pub fn of(text: &str, offset: usize) -> Self {
        let offset = text.floor_char_boundary(offset);
        let line_end = memchr::memrchr2(b'\n', b'\r', &text.as_bytes()[..offset]);
        let line = &text[line_end.map_or(0, |at| at + 1)..offset];
        Self {
            line: 1 + line_ends(text, 0..offset),
            column: 1 + line.chars().count(),
        }
    }

    /// Returns this place in a part of a text that begins at `start`, as a place in the whole text.
    pub fn after(self, start: Self) -> Self {
        Self {
            line: self.line + start.line - 1,
            column: self.column + if self.line == 1 { start.column - 1 } else { 0 },
        }
    }
}

impl fmt::Display for LineColumn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}", self.line, self.column)
    }
}

/// Counts the line endings (LF, CRLF or CR) in this part of `text`.
pub fn line_ends(text: &str, part: Range<usize>) -> usize {
    let bytes = text.as_bytes();
    let breaks = memchr::memchr2_iter(b'\n', b'\r', &bytes[part.clone()]);
    breaks
        .filter(|at| !bytes[part.start + at..].starts_with(b"\r\n"))
        .count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_is_skipped_and_a_wrong_byte_is_located() {
        assert_eq!(text(b"\xef\xbb\xbfa").expect("UTF-8"), "a");
        let fault = |bytes: &[u8]| text(bytes).expect_err("no UTF-8").to_string();
        let latin = fault(
            "a\r\nb\rü"
                .as_bytes()
                .strip_suffix(b"\xbc")
                .expect("its end"),
        );
        assert!(latin.starts_with("line 3, column 1"), "{latin}");
    }

    #[test]
    fn utf16_is_converted_and_other_bytes_stay_as_they_are() {
        let decode = |bytes: Vec<u8>| {
            let mut read = Vec::new();
            let ended = decoded(io::Cursor::new(bytes)).read_to_end(&mut read);
            ended.map(|_| read).expect("in memory")
        };
        let words = "zoë 😀\r\n".repeat(5_000);
        for order in [u16::to_le_bytes, u16::to_be_bytes] {
            let saved = format!("\u{feff}{words}");
            let read = decode(saved.encode_utf16().flat_map(order).collect());
            assert_eq!(text(&read), Ok(&*words));
        }
        // A replay's identity is the hash of these bytes.
        for bytes in [&b""[..], b"a", b"\xef\xbb\xbfa\xfc", b"a\xfc"] {
            assert_eq!(decode(bytes.to_vec()), bytes);
        }
    }

    #[test]
    fn a_file_and_its_faults_have_limits() {
        let file = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml"));
        let size = file.metadata().expect("it is there").len();
        assert_eq!(read(file, size).expect("it fits").len() as u64, size);
        for (path, max) in [(file, size - 1), (Path::new("/dev/zero"), 1 << 20)] {
            let error = read(path, max).expect_err("too large");
            assert_eq!(error.kind(), io::ErrorKind::FileTooLarge);
        }
        let last = |count| first_faults(1..=count, |it| it.to_string()).pop();
        assert_eq!(last(FAULTS_MAX), Some(FAULTS_MAX.to_string()));
        assert_eq!(last(FAULTS_MAX + 1).as_deref(), Some("and 1 more"));
    }

    #[test]
    fn lf_crlf_and_cr_all_end_a_line() {
        let text = "a\nb\r\nc\rdü|";
        let place = LineColumn::of(text, text.len() - 1);
        assert_eq!(place, LineColumn { line: 4, column: 3 });
    }

    #[test]
    fn line_and_column_numbers_start_at_one() {
        let text = "a = 1\nü = \"é\" # x\n";
        let place = |offset| LineColumn::of(text, offset).to_string();
        assert_eq!(place(0), "line 1, column 1");
        assert_eq!(place(text.find('#').expect("one")), "line 2, column 9");
        assert_eq!(place(text.len()), "line 3, column 1");
    }
}
