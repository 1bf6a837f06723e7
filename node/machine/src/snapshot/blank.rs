//! Blanking an earlier snapshot, frame by frame, so that it keeps its format and takes little memory.

use std::io::{self, Read};

use bytes::{Buf as _, Bytes};
use xxhash_rust::xxh3::Xxh3;

use super::restore::{FrameReader, FrameRef};
use super::{Frame, MAGIC, RestoreError};
use crate::codec::{Put, Reader};
use crate::{Digest, View};

/// The bytes of a snapshot without the names that a later state has erased.
pub struct BlankedSnapshot<R> {
    frames: FrameReader<R>,
    later: View,
    /// The hunt whose players come next.
    hunt: String,
    /// The hash of the output so far; `None` after the last frame.
    hasher: Option<Xxh3>,
    pending: Bytes,
}

impl<R: Read> BlankedSnapshot<R> {
    /// Starts to read `snapshot`. It must not be newer than `later`.
    pub fn new(snapshot: R, later: View) -> Result<Self, RestoreError> {
        let frames = FrameReader::start(snapshot)?;
        let (mut hasher, head) = (Xxh3::new(), [&MAGIC[..], &[frames.version]].concat());
        hasher.update(&head);
        Ok(Self {
            frames,
            later,
            hunt: String::new(),
            hasher: Some(hasher),
            pending: head.into(),
        })
    }

    fn next_frame(&mut self, mut hasher: Xxh3) -> Result<Vec<u8>, RestoreError> {
        let FrameRef {
            extensions,
            kind,
            content,
        } = self.frames.next()?;
        let mut reader = Reader::new(content);
        let mut frame = Vec::new();
        extensions.put(&mut frame);
        frame.put_u8(kind as u8);
        match kind {
            Frame::Hunt => Reader::new(content).str("hunt")?.clone_into(&mut self.hunt),
            Frame::Player => {
                let (player, name) = (reader.str("player")?, reader.str("display name")?);
                let stays = (self.later.hunt(&self.hunt)).is_some_and(|it| !it.is_erased(player));
                frame.put_str(player);
                frame.put_str(if stays || planted!(SnapshotNotBlanked) {
                    name
                } else {
                    ""
                });
            }
            _ => {}
        }
        if kind == Frame::End {
            let theirs = Digest(reader.array("hash")?);
            self.frames.check(theirs)?;
            frame.put_raw(&hasher.digest128().to_le_bytes());
        } else {
            frame.put_raw(reader.rest());
        }
        let mut out = Vec::new();
        out.put_bytes(&frame);
        hasher.update(&out);
        self.hasher = (kind != Frame::End).then_some(hasher);
        Ok(out)
    }
}

impl<R: Read> Read for BlankedSnapshot<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if let Some(hasher) = self.hasher.take_if(|_| self.pending.is_empty()) {
            self.pending = self.next_frame(hasher).map_err(io::Error::other)?.into();
        }
        (&mut self.pending).reader().read(buffer)
    }
}
