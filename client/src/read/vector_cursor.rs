//! A position in the logs of all partitions.

use std::fmt;
use std::str::FromStr;

/// The next offset to read in each partition. It prints and parses as `0:123,1:77`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VectorCursor(Vec<u64>);

impl VectorCursor {
    /// Returns the offsets, in the order of their partitions.
    #[must_use]
    pub fn offsets(&self) -> &[u64] {
        &self.0
    }
}

impl From<Vec<u64>> for VectorCursor {
    fn from(offsets: Vec<u64>) -> Self {
        Self(offsets)
    }
}

impl fmt::Display for VectorCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (partition, offset) in self.0.iter().enumerate() {
            let comma = if partition == 0 { "" } else { "," };
            write!(f, "{comma}{partition}:{offset}")?;
        }
        Ok(())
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
        let offsets = text.split(',').enumerate().map(|(partition, part)| {
            let offset = part.trim().strip_prefix(&format!("{partition}:"));
            offset
                .and_then(|offset| offset.parse().ok())
                .ok_or_else(|| InvalidCursor {
                    part: part.to_owned(),
                    partition,
                })
        });
        offsets.collect::<Result<_, _>>().map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_names_every_partition_in_order() {
        let cursor = VectorCursor::from(vec![123, 77]);
        assert_eq!(cursor.to_string(), "0:123,1:77");
        assert_eq!("0:123,1:77".parse(), Ok(cursor));
        for bad in ["", "7", "1:7", "0:1,0:2", "0:1,2:2", "0:1,", "0:-1", "0:x"] {
            assert!(bad.parse::<VectorCursor>().is_err(), "{bad}");
        }
    }
}
