//! The number of connections that a node accepts. It is bounded by the process's file
//! descriptor limit, minus a reserve for the log and the peers, and by its memory.

use crate::limits;

/// The maximum number of connections on each port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Capacity {
    pub(crate) clients: usize,
    pub(crate) peers: usize,
    pub(crate) admin: usize,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "this process may open only {found} files and connections, but a node needs {}: raise the limit (`ulimit -Hn`, systemd's LimitNOFILE, a container's ulimit nofile) and start it again",
    limits::DESCRIPTORS_MIN
)]
pub struct TooFewDescriptors {
    /// The limit that the operating system sets.
    pub found: usize,
}

impl Capacity {
    /// Divides `descriptors`, less the reserved ones, among the ports.
    pub(crate) fn within(descriptors: usize) -> Result<Self, TooFewDescriptors> {
        if descriptors < limits::DESCRIPTORS_MIN {
            return Err(TooFewDescriptors { found: descriptors });
        }
        let left = descriptors - limits::DESCRIPTORS_RESERVED;
        let peers = (left / 3).min(limits::PEER_CONNECTIONS_MAX);
        let admin = (left / 8).min(limits::ADMIN_CONNECTIONS_MAX);
        Ok(Self {
            clients: (left - peers - admin).min(limits::CLIENT_CONNECTIONS_MAX),
            peers,
            admin,
        })
    }

    /// Limits the clients to those whose connections fit into `memory_bytes`.
    pub(crate) fn within_memory(self, memory_bytes: Option<u64>) -> Self {
        let fitting = memory_bytes.unwrap_or(u64::MAX) / limits::MEMORY_PER_CONNECTION_BYTES;
        let fitting = usize::try_from(fitting).unwrap_or(usize::MAX);
        Self {
            clients: self.clients.min(fitting),
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_limits_reserve_descriptors_for_the_log() {
        assert!(Capacity::within(limits::DESCRIPTORS_MIN - 1).is_err());
        for descriptors in [limits::DESCRIPTORS_MIN, 256, 1024, 4096, usize::MAX] {
            let capacity = Capacity::within(descriptors).expect("enough");
            let all = capacity.clients + capacity.peers + capacity.admin;
            assert!(all <= descriptors - limits::DESCRIPTORS_RESERVED);
            // There is room for every other member, and for clients.
            assert!(capacity.peers >= 2 * limits::VOTERS_MAX, "{capacity:?}");
            assert!(
                capacity.admin >= 4 && capacity.clients >= 16,
                "{capacity:?}"
            );
        }
        let unlimited = Capacity::within(usize::MAX).expect("enough");
        assert_eq!(unlimited.clients, limits::CLIENT_CONNECTIONS_MAX);
        assert_eq!(unlimited.peers, limits::PEER_CONNECTIONS_MAX);
        assert_eq!(unlimited.admin, limits::ADMIN_CONNECTIONS_MAX);
    }
}
