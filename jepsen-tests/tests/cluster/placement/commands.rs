//! huntctl on placed clusters.
