//! Replicas move, and are rebuilt, under load.
