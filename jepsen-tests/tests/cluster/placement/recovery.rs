//! Backups of placed clusters.
