//! A reader's position in all partitions, as the nodes write it.

use std::convert::Infallible;
use std::fmt;
use std::str::FromStr;

/// A position in the logs of all partitions. Store its text, and parse that to resume.
///
/// Only nodes understand the text, so it is checked when it is used. It is the same in every language, over
/// HTTP and in `huntctl`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VectorCursor(pub(crate) String);

impl VectorCursor {
    /// Names the cluster of a cursor that was made from offsets, so that a restore is detected. A
    /// reader's cursor names it already, and stays as it is.
    #[must_use]
    pub fn with_cluster_id(self, id: &str) -> Self {
        match self.0.contains('@') {
            true => self,
            false => Self(format!("{self}@{id}")),
        }
    }
}

/// Makes the cursor with these next offsets, in the order of their partitions.
impl From<Vec<u64>> for VectorCursor {
    fn from(offsets: Vec<u64>) -> Self {
        let parts = offsets
            .iter()
            .enumerate()
            .map(|(partition, offset)| format!("{partition}:{offset}"));
        Self(Vec::from_iter(parts).join(","))
    }
}

impl fmt::Display for VectorCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for VectorCursor {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Self(text.to_owned()))
    }
}
