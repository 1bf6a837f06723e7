//! A position in the logs of all partitions.

use std::fmt;
use std::str::FromStr;

/// The next offset to read in each partition. It prints and parses as `0:123,1:77`, or as
/// `0:123,1:77@CLUSTER` with the id of its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VectorCursor {
    offsets: Vec<u64>,
    cluster_id: Option<String>,
}

impl VectorCursor {
    /// Returns the offsets, in the order of their partitions.
    #[must_use]
    pub fn offsets(&self) -> &[u64] {
        &self.offsets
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
        }
    }
}

impl fmt::Display for VectorCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (partition, offset) in self.offsets.iter().enumerate() {
            let comma = if partition == 0 { "" } else { "," };
            write!(f, "{comma}{partition}:{offset}")?;
        }
        self.cluster_id.iter().try_for_each(|id| write!(f, "@{id}"))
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
        // Anything else after an `@` fails below, as part of the last offset.
        let is_id = |id: &str| !id.is_empty() && id.bytes().all(|it| it.is_ascii_alphanumeric());
        let named = text.trim_end().split_once('@').filter(|(_, id)| is_id(id));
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
        assert_eq!("0:123,1:77@c1".parse(), Ok(named));
        for bad in [
            "0:1@", "0:1@a b", "@c1", "", "7", "1:7", "0:1,0:2", "0:1,2:2", "0:1,", "0:-1", "0:x",
        ] {
            assert!(bad.parse::<VectorCursor>().is_err(), "{bad}");
        }
    }
}
