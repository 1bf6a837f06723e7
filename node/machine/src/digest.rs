//! The chain of digests by which replicas detect that they diverge.
//!
//! The digest after an entry covers the previous digest, the entry's log id and the
//! decisions made in applying it. Two replicas with equal digests at an index have made
//! the same decisions up to there (I7).

use std::fmt;

use xxhash_rust::xxh3::xxh3_128;

use crate::LogId;

/// A digest: 128 bits of XXH3. It guards against divergence and damage, not against an
/// adversary, who would need to be a member of the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Default, Hash)]
pub struct Digest(pub [u8; 16]);

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A machine's digest at a log index. The leader stamps its latest digest on each entry,
/// and every replica compares it with the digest that it has at the same index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DigestCheck {
    /// The log index that the digest belongs to.
    pub index: u64,
    /// The digest after applying that entry.
    pub digest: Digest,
}

impl Digest {
    /// Writes the previous digest (`self`) and the log id into the space reserved at the start
    /// of `covered`. The rest of `covered` holds the entry's decisions.
    pub(crate) fn put_head(self, log_id: LogId, covered: &mut [u8]) {
        let (head, _) = covered.split_at_mut(Self::HEAD_BYTES);
        head[..16].copy_from_slice(&self.0);
        head[16..24].copy_from_slice(&log_id.term.to_le_bytes());
        head[24..32].copy_from_slice(&log_id.node_id.0.to_le_bytes());
        head[32..].copy_from_slice(&log_id.index.to_le_bytes());
    }

    /// Computes the digest over the `covered` bytes.
    pub(crate) fn of(covered: &[u8]) -> Self {
        Self(xxh3_128(covered).to_le_bytes())
    }

    /// The number of bytes that [`put_head`](Self::put_head) writes.
    pub(crate) const HEAD_BYTES: usize = 40;
}
