//! A position in the logs of all partitions.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

/// The next offset to read in each partition. It prints and parses as `0:123,1:77`, or as
/// `0:123,1:77@CLUSTER` with the id of its cluster. A public reader's cursor ends in
/// `~PARTITION.OFFSET` for each freeze that it has passed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VectorCursor {
    offsets: Vec<u64>,
    cluster_id: Option<String>,
    passed_freezes: BTreeSet<(u32, u64)>,
}

impl VectorCursor {
    /// Returns the offsets, in the order of their partitions.
    #[must_use]
    pub fn offsets(&self) -> &[u64] {
        &self.offsets
    }

    /// Returns the offsets, to move the cursor or to add partitions.
    #[doc(hidden)]
    pub fn offsets_mut(&mut self) -> &mut Vec<u64> {
        &mut self.offsets
    }

    /// Returns the `passed_freezes` of a request that continues in `partition`.
    #[must_use]
    pub fn passed_freezes(&self, partition: u32) -> Vec<u64> {
        let own = self.passed_freezes.iter().filter(|it| it.0 == partition);
        own.map(|it| it.1).collect()
    }

    /// Notes the `passed_freezes` of the last page of `partition`.
    pub fn set_passed_freezes(&mut self, partition: u32, offsets: &[u64]) {
        self.passed_freezes.retain(|it| it.0 != partition);
        (self.passed_freezes).extend(offsets.iter().map(|offset| (partition, *offset)));
    }

    /// Returns the cursor that is not after `offset` in `partition`; `None` if it has no such partition.
    #[must_use]
    pub fn back_to(mut self, partition: u32, offset: u64) -> Option<Self> {
        let own = self.offsets.get_mut(partition as usize)?;
        *own = offset.min(*own);
        (self.passed_freezes).retain(|it| it.0 != partition || it.1 < offset);
        Some(self)
    }

    /// Returns the cursor with the id of the cluster that its offsets
    /// belong to. A restore reuses offsets, and only such a cursor can be checked for that.
    #[must_use]
    pub fn with_cluster_id(self, id: &str) -> Self {
        Self {
            cluster_id: Some(id.to_owned()),
            ..self
        }
    }

    /// Returns the id of the cursor's cluster, if it has one.
    #[must_use]
    pub fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.as_deref()
    }
}

impl From<Vec<u64>> for VectorCursor {
    fn from(offsets: Vec<u64>) -> Self {
        Self {
            offsets,
            cluster_id: None,
            passed_freezes: BTreeSet::new(),
        }
    }
}

impl fmt::Display for VectorCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (partition, offset) in self.offsets.iter().enumerate() {
            let comma = if partition == 0 { "" } else { "," };
            write!(f, "{comma}{partition}:{offset}")?;
        }
        if let Some(id) = &self.cluster_id {
            write!(f, "@{id}")?;
        }
        let mut freezes = self.passed_freezes.iter();
        freezes.try_for_each(|(partition, offset)| write!(f, "~{partition}.{offset}"))
    }
}

/// The error for text that does not parse as a [`VectorCursor`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{part:?} was given where {partition}:OFFSET is expected; a cursor names every partition in order, as in 0:123,1:77"
)]
pub struct InvalidCursor {
    part: String,
    partition: usize,
}

impl FromStr for VectorCursor {
    type Err = InvalidCursor;

    fn from_str(text: &str) -> Result<Self, InvalidCursor> {
        // Anything else after a `~` or an `@` fails below, as part of the last offset.
        let (mut text, mut passed_freezes) = (text.trim_end(), BTreeSet::new());
        while let Some((rest, freeze)) = text.rsplit_once('~')
            && let Some((partition, offset)) = freeze.split_once('.')
            && let (Ok(partition), Ok(offset)) = (partition.parse(), offset.parse())
        {
            passed_freezes.insert((partition, offset));
            text = rest;
        }
        let is_id = |id: &str| !id.is_empty() && id.bytes().all(|it| it.is_ascii_alphanumeric());
        let named = text.split_once('@').filter(|(_, id)| is_id(id));
        let text = named.map_or(text, |(offsets, _)| offsets);
        let offsets = text.split(',').enumerate().map(|(partition, part)| {
            let offset = part.trim().strip_prefix(&format!("{partition}:"));
            offset
                .and_then(|offset| offset.parse().ok())
                .ok_or_else(|| InvalidCursor {
                    part: part.to_owned(),
                    partition,
                })
        });
        Ok(Self {
            offsets: offsets.collect::<Result<_, _>>()?,
            cluster_id: named.map(|(_, id)| id.to_owned()),
            passed_freezes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_names_every_partition_in_order() {
        let cursor = VectorCursor::from(vec![123, 77]);
        assert_eq!(cursor.to_string(), "0:123,1:77");
        assert_eq!("0:123,1:77".parse(), Ok(cursor.clone()));
        let named = cursor.with_cluster_id("c1");
        assert_eq!(named.to_string(), "0:123,1:77@c1");
        assert_eq!("0:123,1:77@c1".parse(), Ok(named.clone()));
        let mut public = named;
        public.set_passed_freezes(1, &[5, 70]);
        assert_eq!(public.to_string(), "0:123,1:77@c1~1.5~1.70");
        assert_eq!(public.to_string().parse(), Ok(public.clone()));
        let back = public.back_to(1, 70).expect("a partition of it");
        assert_eq!(back.to_string(), "0:123,1:70@c1~1.5");
        for bad in [
            "0:1~", "0:1@c~0", "0:1@", "0:1@a b", "@c1", "", "7", "1:7", "0:1,0:2", "0:1,2:2",
            "0:1,", "0:-1", "0:x",
        ] {
            assert!(bad.parse::<VectorCursor>().is_err(), "{bad}");
        }
    }
}
