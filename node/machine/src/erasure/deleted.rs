//! The deleted hunts. They stay for ever, so they are packed into pages of bytes.

use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;

use crate::codec::{DecodeError, Put, Reader};

/// The size above which a page is split. A look-up reads one page, and a deletion copies one.
const PAGE_BYTES_MAX: usize = 1_008;

const PACKED: &str = "the page was written by `insert`";

/// All that is kept of a deleted hunt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DeletedHunt {
    pub(crate) revision: u64,
    /// The offset of the deletion.
    pub(crate) offset: u64,
    /// The log indexes of the creation and of the deletion, for readers of this hunt.
    pub(crate) entries: [u64; 2],
}

impl DeletedHunt {
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        for number in [self.revision, self.offset, self.entries[0], self.entries[1]] {
            out.put_varint(number);
        }
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut number = || reader.varint("deleted hunt");
        Ok(Self {
            revision: number()?,
            offset: number()?,
            entries: [number()?, number()?],
        })
    }
}

/// An ordered map from ids to deleted hunts. Clones share their pages.
#[derive(Debug, Clone, Default)]
pub(crate) struct DeletedHunts {
    /// Each page has the records from its key up to the next page's key, in order. The first page's
    /// key is empty.
    pages: OrdMap<Arc<str>, Arc<[u8]>>,
    len: usize,
}

/// One hunt in a page, which has `id:bytes hunt:bytes` for each.
struct Record<'p> {
    /// The position in the page.
    start: usize,
    id: &'p [u8],
    hunt: &'p [u8],
}

impl<'p> Record<'p> {
    fn id(&self) -> &'p str {
        std::str::from_utf8(self.id).expect(PACKED)
    }

    fn hunt(&self) -> DeletedHunt {
        DeletedHunt::read(&mut Reader::new(self.hunt)).expect(PACKED)
    }
}

fn records(page: &[u8]) -> impl Iterator<Item = Record<'_>> {
    let mut reader = Reader::new(page);
    std::iter::from_fn(move || {
        (!reader.is_empty()).then(|| Record {
            start: page.len() - reader.rest().len(),
            id: reader.bytes("id").expect(PACKED),
            hunt: reader.bytes("hunt").expect(PACKED),
        })
    })
}

impl DeletedHunts {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, id: &str) -> Option<DeletedHunt> {
        let (_, page) = self.pages.get_prev(id)?;
        let record = records(page).find(|it| it.id == id.as_bytes())?;
        Some(record.hunt())
    }

    /// Returns the hunts whose ids are not below `first`, ordered by id.
    pub(crate) fn iter_from(&self, first: &str) -> impl Iterator<Item = (&str, DeletedHunt)> {
        let key = self.pages.get_prev(first).map_or("", |(key, _)| key);
        let from = (Bound::Included(key), Bound::Unbounded);
        let pages = self.pages.range::<_, str>(from);
        let all = pages.flat_map(|(_, page)| records(page));
        all.skip_while(|it| it.id < first.as_bytes())
            .map(|it| (it.id(), it.hunt()))
    }

    /// Adds a hunt. Returns false, and changes nothing, if its id is there already.
    pub(crate) fn insert(&mut self, id: &str, hunt: DeletedHunt) -> bool {
        let (key, old) = match self.pages.get_prev(id) {
            Some((key, page)) => (Arc::clone(key), &**page),
            None => (Arc::default(), &[][..]),
        };
        let next = records(old).find(|it| it.id >= id.as_bytes());
        if next.as_ref().is_some_and(|it| it.id == id.as_bytes()) {
            return false;
        }

        // The page with the new record in its place.
        let (before, after) = old.split_at(next.map_or(old.len(), |it| it.start));
        let mut encoded = Vec::with_capacity(40);
        hunt.put(&mut encoded);
        let mut page = Vec::with_capacity(old.len() + id.len() + encoded.len() + 3);
        page.put_raw(before);
        page.put_str(id);
        page.put_bytes(&encoded);
        page.put_raw(after);

        // A full page gives its second half to a new one.
        let mut kept_len = page.len();
        if page.len() > PAGE_BYTES_MAX
            && let Some(middle) = records(&page).find(|it| it.start >= page.len() / 2)
        {
            kept_len = middle.start;
            self.pages
                .insert(middle.id().into(), page[kept_len..].into());
        }
        self.pages.insert(key, page[..kept_len].into());
        self.len += 1;
        true
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn any_id() -> impl Strategy<Value = String> {
        prop_oneof![9 => "[abé]{1,6}", 1 => "[ab]{128}"]
    }

    proptest! {
        #[test]
        fn deleted_hunts_match_an_ordered_map(
            inserted in vec((any_id(), any::<u64>()), 0..300),
            others in vec(any_id(), 20),
        ) {
            let mut hunts = DeletedHunts::default();
            let mut model = BTreeMap::new();
            for (id, offset) in &inserted {
                let hunt = DeletedHunt { revision: 1, offset: *offset, entries: [2, offset / 2] };
                let is_new = !model.contains_key(id.as_str());
                model.entry(id.as_str()).or_insert(hunt);
                prop_assert_eq!(hunts.insert(id, hunt), is_new);
            }
            prop_assert_eq!(hunts.len(), model.len());
            prop_assert!(hunts.iter_from("").eq(model.clone()));
            for id in model.keys().copied().chain(others.iter().map(String::as_str)) {
                prop_assert_eq!(hunts.get(id), model.get(id).copied());
                let expected = model.range(id..).map(|(id, hunt)| (*id, *hunt));
                prop_assert!(hunts.iter_from(id).take(3).eq(expected.take(3)));
            }
        }
    }
}
