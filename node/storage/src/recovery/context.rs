//! The context shared by all steps of opening a directory.

use crate::error::{FatalError, OpenError};
use crate::files::{File, Files};
use crate::options::{OpenStep, Options};
use crate::segment::{DIR, Position, Seed, SegmentReader, file_name};
use crate::state::PartitionState;
use huntlog_ids::PartitionId;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) type States = BTreeMap<PartitionId, PartitionState>;

/// The directory that is being opened, with its salt and the options.
pub(crate) struct Context<'a> {
    pub files: &'a Arc<dyn Files>,
    pub salt: [u8; 16],
    pub options: &'a Options,
}

impl Context<'_> {
    pub(crate) fn path(&self, segment: u64) -> String {
        self.files.path(&file_name(segment)).display().to_string()
    }

    pub(crate) fn io(
        &self,
        operation: &'static str,
        segment: u64,
    ) -> impl Fn(std::io::Error) -> OpenError {
        self.files.failed(operation, &file_name(segment))
    }

    pub(super) fn damaged(&self, position: Position, what: impl Into<String>) -> OpenError {
        self.files
            .damaged(&file_name(position.segment), position.offset, what)
    }

    pub(crate) fn open(&self, segment: u64) -> Result<Arc<dyn File>, OpenError> {
        let opened = self.files.open(&file_name(segment));
        opened.map_err(self.io("open", segment))
    }

    pub(crate) fn reader(&self, segment: u64) -> Result<SegmentReader, OpenError> {
        let file = self.open(segment)?;
        SegmentReader::new(file, Seed::new(&self.salt, segment), segment)
            .map_err(self.io("read", segment))
    }

    pub(super) fn progress(&self, step: OpenStep, done: u64, all: u64) {
        if let Some(hook) = &self.options.on_progress {
            hook(step, done, all);
        }
    }

    pub(super) fn fatal(&self, error: FatalError) -> OpenError {
        match error {
            FatalError::Io {
                operation,
                file,
                source,
            } => OpenError::Io {
                operation,
                file,
                source: std::io::Error::new(source.kind(), source),
            },
            other => OpenError::Io {
                operation: "open",
                file: self.files.path(DIR).display().to_string(),
                source: std::io::Error::other(other.to_string()),
            },
        }
    }
}
