//! Pages of long lists.

use prost::Message;
use prost::encoding::message;

use super::faults::InvalidRequest;
use crate::limits;

/// The version of the token format, so that tokens of later formats can be recognised.
const TOKEN_PREFIX: &str = "1";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Page {
    pub size: usize,
    /// The last item of the previous page.
    pub after: Option<String>,
}

/// Checks a page's size and token.
///
/// # Errors
/// When the size is too large, or the token does not come from a node.
pub(crate) fn page(page_size: u32, page_token: &str) -> Result<Page, InvalidRequest> {
    let size = page_size_within(page_size, limits::PAGE_ITEMS_MAX)?;
    let after = if page_token.is_empty() {
        None
    } else {
        Some(decode_token(page_token).ok_or_else(foreign_token)?)
    };
    Ok(Page { size, after })
}

/// Returns the fault of a page token that does not come from a node.
pub(crate) fn foreign_token() -> InvalidRequest {
    let message = "it is not the `next_page_token` of an earlier page";
    InvalidRequest::of_field("page_token", message)
}

/// Checks a page's size; 0 asks for the default.
pub(crate) fn page_size_within(page_size: u32, max: usize) -> Result<usize, InvalidRequest> {
    match usize::try_from(page_size) {
        Ok(0) => Ok(limits::PAGE_ITEMS_DEFAULT),
        Ok(size) if size <= max => Ok(size),
        _ => Err(InvalidRequest::of_field(
            "page_size",
            format!("{page_size} items are too many for a page, at most {max} are allowed"),
        )),
    }
}

/// Merges lists that are sorted by `id`. Reads at most one item ahead in each list.
pub(crate) fn merge_by_id<T>(
    lists: impl Iterator<Item = impl Iterator<Item = T>>,
    id: impl Fn(&T) -> &str,
) -> impl Iterator<Item = T> {
    let mut lists: Vec<_> = lists.map(Iterator::peekable).collect();
    std::iter::from_fn(move || {
        let heads = lists.iter_mut().enumerate();
        let (_, first) = heads
            .filter_map(|(at, list)| Some((id(list.peek()?), at)))
            .min()?;
        lists[first].next()
    })
}

/// Fills a page from the start of `items`. Returns the page and the next page's token. The
/// token is empty if this is the last page.
pub(crate) fn fill_page<T: Message>(
    items: impl Iterator<Item = T>,
    size: usize,
    id: impl Fn(&T) -> &str,
) -> (Vec<T>, String) {
    let (mut page, mut bytes) = (Vec::new(), 0);
    for item in items {
        bytes += message::encoded_len(1, &item);
        let full = page.len() == size || bytes > threshold!(PAGE_BYTES_MAX);
        // The first item is always on the page, however large. Otherwise a client could
        // never get past it.
        if let Some(last) = page.last().filter(|_| full) {
            crossed!(PAGE_BYTES_MAX if page.len() < size);
            let skips_item = planted!(FullPageOffByOne) && page.len() < size;
            let token = encode_token(id(if skips_item { &item } else { last }));
            return (page, token);
        }
        page.push(item);
    }
    (page, String::new())
}

/// Returns the token of the page that follows the item `after`.
pub(crate) fn encode_token(after: &str) -> String {
    format!("{TOKEN_PREFIX}{}", hex::encode(after))
}

fn decode_token(token: &str) -> Option<String> {
    let bytes = hex::decode(token.strip_prefix(TOKEN_PREFIX)?).ok()?;
    let after = String::from_utf8(bytes).ok()?;
    (!after.is_empty() && after.len() <= limits::ID_BYTES_MAX).then_some(after)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page_of(names: &[&str], size: usize) -> (Vec<String>, String) {
        fill_page(names.iter().map(ToString::to_string), size, String::as_str)
    }

    #[test]
    fn a_token_leads_to_the_next_page() {
        let (names, token) = page_of(&["a", "bä", "c"], 2);
        assert_eq!(names, ["a", "bä"]);
        assert_eq!(
            page(2, &token),
            Ok(Page {
                size: 2,
                after: Some("bä".to_owned())
            })
        );
        assert_eq!(page_of(&["a", "b"], 2).1, "");
        assert_eq!(page_of(&[], 2).1, "");
    }

    #[test]
    fn a_page_ends_at_its_byte_limit() {
        let third = "x".repeat(limits::PAGE_BYTES_MAX / 3);
        let (names, token) = page_of(&["a", &third, &third, &third, "b"], 9);
        assert_eq!(names.len(), 3);
        assert_eq!(token, encode_token(&third));
        let whole = "x".repeat(limits::PAGE_BYTES_MAX);
        let (names, token) = page_of(&[&whole, "b"], 9);
        assert_eq!((names.len(), token), (1, encode_token(&whole)));
    }

    #[test]
    fn sizes_have_a_default_and_a_limit() {
        assert_eq!(page(0, "").map(|page| page.size), Ok(100));
        assert_eq!(page(1_000, "").map(|page| page.size), Ok(1_000));
        let error = page(1_001, "").expect_err("too many");
        assert_eq!(error.0[0].path, "page_size");
        assert!(page_size_within(10_000, limits::SCOREBOARD_ROWS_MAX).is_ok());
        assert!(page_size_within(10_001, limits::SCOREBOARD_ROWS_MAX).is_err());
    }

    #[test]
    fn malformed_page_tokens_are_refused() {
        for token in [
            "1",
            "161zz",
            "261",
            "61",
            "1ff",
            &format!("1{}", "61".repeat(129)),
        ] {
            let error = page(0, token).expect_err(token);
            assert_eq!(error.0[0].path, "page_token", "{token}");
        }
    }
}
