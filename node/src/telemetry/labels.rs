//! Metric labels with a fixed set of values.

use std::fmt;

use prometheus_client::encoding::{EncodeLabelValue, LabelValueEncoder};

/// Declares a label as an enum of its values.
macro_rules! label {
    ($(#[$doc:meta])* $name:ident { $( $(#[$value_doc:meta])* $value:ident = $text:literal, )* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Hash, PartialEq, Eq)]
        pub enum $name { $( $(#[$value_doc])* $value, )* }

        impl $name {
            /// All values, in the order of their declaration.
            pub const ALL: &[Self] = &[ $( Self::$value, )* ];

            /// Returns the label's text.
            pub fn name(self) -> &'static str {
                match self { $( Self::$value => $text, )* }
            }
        }

        impl EncodeLabelValue for $name {
            fn encode(
                &self,
                encoder: &mut LabelValueEncoder<'_>,
            ) -> Result<(), fmt::Error> {
                EncodeLabelValue::encode(&self.name(), encoder)
            }
        }
    };
}
label! {
    /// The result of a batch that was proposed here.
    ProposalResult {
        /// Applied for the first time.
        Applied = "applied",
        /// A repetition of an applied batch, which gets the first result again.
        Duplicate = "duplicate",
        /// Refused because a session check or an expected revision failed.
        Refused = "refused",
        /// Not accepted: a queue or the in-flight limit is full.
        Overloaded = "overloaded",
        /// Not appended: this node is not the leader, is starting, or is stopping.
        NotLeader = "not_leader",
        /// The deadline passed, or leadership was lost, while the batch was in flight.
        Unknown = "unknown",
    }
}

label! {
    /// The result of a request forwarded to the leader.
    ForwardResult {
        /// The leader answered, even if with an error.
        Answered = "answered",
        /// The request could not be sent.
        NotSent = "not_sent",
        /// The request was sent, and the answer did not arrive.
        Lost = "lost",
    }
}

label! {
    /// The origin of a snapshot on this node.
    SnapshotKind {
        /// Taken by this node.
        Built = "built",
        /// Received from the leader, or restored at a start.
        Installed = "installed",
        /// This node could not write it.
        Failed = "failed",
    }
}

label! {
    /// The gRPC port on which a request arrived.
    RpcPort {
        /// The port for clients.
        Client = "client",
        /// The port for Raft's messages, and for requests that other nodes forward.
        Peer = "peer",
    }
}

label! {
    /// A background job. It is tried again when it fails.
    Job {
        /// Writing a snapshot that is due.
        Snapshot = "snapshot",
        /// Deleting old history.
        Retention = "retention",
        /// Reading the sealed segments again.
        Scrub = "scrub",
        /// Writing the list of members for the next start.
        Members = "members",
    }
}
