//! The libraries on placed clusters.
