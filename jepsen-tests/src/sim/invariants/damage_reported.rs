//! I12: a node reports any damage that it finds, with the cause, and does not stop for any
//! other reason.
//!
//! Simulated disks lose unsynced writes in a power cut, and can be made to fail. A node has to
//! accept the data that is left after a power cut. It may stop because of a disk failure only
//! if one was injected since the process started, and its error message names that failure.

/// The error of a sync that was made to fail.
const FAILED_SYNC: &str = "simulated EIO";
/// The error of a disk without power.
const NO_POWER: &str = "the simulated machine is down";
/// The text that follows the node's name in a removed member's error message.
const REMOVED: &str = " was removed from ";

/// The facts that the simulation knows about a node that reports an error.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(in crate::sim) struct Known {
    pub(in crate::sim) node: u64,
    /// A sync of its disk was made to fail since its process started.
    pub(in crate::sim) sync_failed: bool,
    /// Its machine has no power, or its process is being killed.
    pub(in crate::sim) down: bool,
    pub(in crate::sim) removal_asked: bool,
}

/// The explanation of a node's error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::sim) enum Explained {
    Disk,
    /// The node was told that it is no longer a member. This is checked against the final
    /// list of members.
    Removed,
}

/// Finds the fault that explains an error that a node has logged or exited with.
///
/// # Errors
/// Returns the text when no fault explains it.
pub(in crate::sim) fn damage_reported(text: &str, known: &Known) -> Result<Explained, String> {
    let removed = format!("node {}{REMOVED}", known.node);
    if (known.sync_failed && text.contains(FAILED_SYNC)) || (known.down && text.contains(NO_POWER))
    {
        Ok(Explained::Disk)
    } else if known.removal_asked && text.contains(&removed) {
        Ok(Explained::Removed)
    } else {
        Err(text.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOTHING: Known = Known {
        node: 1,
        sync_failed: false,
        down: false,
        removal_asked: false,
    };

    #[test]
    fn a_disk_failure_is_explained_only_by_the_matching_injected_fault() {
        let failed = Known {
            sync_failed: true,
            ..NOTHING
        };
        let text = "storage failed, the node stops: fdatasync failed on 7: simulated EIO";
        assert_eq!(damage_reported(text, &failed), Ok(Explained::Disk));
        assert!(damage_reported(text, &NOTHING).is_err());
        let down = Known {
            down: true,
            ..NOTHING
        };
        let text = "the storage has failed: the simulated machine is down";
        assert_eq!(damage_reported(text, &down), Ok(Explained::Disk));
        assert!(damage_reported(text, &failed).is_err());
    }

    #[test]
    fn index_damage_is_not_explained_by_injected_disk_faults() {
        let all = Known {
            sync_failed: true,
            down: true,
            removal_asked: true,
            ..NOTHING
        };
        let text = "storage failed, the node stops: the index is damaged (a key is gone)";
        assert!(damage_reported(text, &all).is_err());
    }

    #[test]
    fn a_removal_is_explained_only_if_requested_for_that_node() {
        let text = "node 1 was removed from cluster 7";
        let asked = Known {
            removal_asked: true,
            ..NOTHING
        };
        assert_eq!(damage_reported(text, &asked), Ok(Explained::Removed));
        assert!(damage_reported(text, &NOTHING).is_err());
        let other = Known { node: 2, ..asked };
        assert!(damage_reported(text, &other).is_err());
        let eleven = "node 11 was removed from cluster 7";
        assert!(damage_reported(eleven, &asked).is_err());
    }
}
