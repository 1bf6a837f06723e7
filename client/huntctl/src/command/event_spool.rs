//! The input of `event append`, checked whole before any of it is sent. It waits in a temporary file,
//! since it can be larger than the memory, and a pipe can be read only once.

use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, BufReader, BufWriter, Read, Seek as _, Write as _};
use std::path::{Path, PathBuf};

use huntlog_client::limits::BATCH_EVENTS;
use huntlog_client::{Layout, proto};
use huntlog_ids::pool_named_by;
use huntlog_json::EventReader;
use huntlog_util::input;
use huntlog_validation::event::check_event;
use prost::Message as _;
use tempfile::SpooledTempFile;
use tokio::sync::oneshot;
use xxhash_rust::xxh3::Xxh3;

use crate::failure::{Failure, usage};
use crate::interrupt::interruptible;

/// The size up to which the events stay in memory.
const MEMORY_BYTES_MAX: usize = 8 << 20;
const SPOOLING: &str = "keeping the events in a temporary file (in TMPDIR)";

/// The place of an event in the input.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Place {
    /// The number of events before it.
    pub(super) index: usize,
    line: usize,
    /// The number of events that begin before it in its line.
    index_in_line: usize,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.index_in_line > 0 {
            write!(f, "event {} of ", self.index_in_line + 1)?;
        }
        write!(f, "line {}", self.line)
    }
}

pub(super) struct Spool {
    file: BufReader<SpooledTempFile>,
    pub(super) count: usize,
    /// The hasher of the events, which does not depend on their spelling.
    hasher: Xxh3,
    /// The pools that the events' hunts name.
    pools: BTreeSet<String>,
    /// The number of events that have been taken.
    taken: usize,
}

impl Spool {
    /// Reads the events in `text`, or else those at `path`, except for the first `skip`.
    pub(super) async fn read(
        text: Option<String>,
        path: PathBuf,
        skip: usize,
    ) -> Result<Self, Failure> {
        let (sender, filled) = oneshot::channel();
        // At its end the runtime would wait for a blocking task, and a pipe can stay open for ever.
        std::thread::spawn(move || {
            let _ = sender.send(match text {
                Some(text) => Self::fill(text.as_bytes(), &path, skip),
                None => input::open(&path)
                    .map_err(Failure::input(&path))
                    .and_then(|source| Self::fill(source, &path, skip)),
            });
        });
        interruptible(async { filled.await.expect("the thread sends its result") })
            .await
            .map_err(|failure| match failure {
                Failure::Usage(_) => failure,
                _ => failure.during("nothing was sent"),
            })
    }

    fn fill(source: impl Read, path: &Path, skip: usize) -> Result<Self, Failure> {
        let (mut reader, mut hasher) = (EventReader::new(source), Xxh3::new());
        let mut file = BufWriter::new(SpooledTempFile::new(MEMORY_BYTES_MAX));
        let (mut place, mut encoded) = (Place::default(), Vec::new());
        let mut pools = BTreeSet::new();
        while let Some(part) = reader.next_part().map_err(Failure::input(path))? {
            for (event, line) in part? {
                place.index_in_line = if line == place.line {
                    place.index_in_line + 1
                } else {
                    0
                };
                place.line = line;
                if place.index >= skip {
                    encoded.clear();
                    event.encode(&mut encoded).expect("a vector grows");
                    pools.extend(pool_named_by(&event.hunt).map(str::to_owned));
                    check(event, place)?;
                    let head = [place.index, line, place.index_in_line, encoded.len()]
                        .map(usize::to_le_bytes);
                    hasher.update(&(encoded.len() as u64).to_le_bytes());
                    hasher.update(&encoded);
                    let written = file
                        .write_all(head.as_flattened())
                        .and_then(|()| file.write_all(&encoded));
                    written.map_err(Failure::io(SPOOLING))?;
                }
                place.index += 1;
            }
        }
        let count = match place.index {
            0 => return usage("no event given"),
            total if total <= skip => {
                return usage(&format!("--skip leaves none of the {total} events"));
            }
            total => total - skip,
        };
        let file = file.rewind().and_then(|()| Ok(file.into_inner()?));
        Ok(Self {
            file: BufReader::new(file.map_err(Failure::io(SPOOLING))?),
            count,
            hasher,
            pools,
            taken: 0,
        })
    }

    /// Returns a hash, never 0, of all that decides the batches of these events. A new pool moves the
    /// hunts that name it, so the pools that are missing count too.
    pub(super) fn fingerprint(&self, layout: &Layout) -> u64 {
        let mut hasher = self.hasher.clone();
        for missing in self.pools.iter().filter(|name| layout.pool(name).is_none()) {
            hasher.update(missing.as_bytes());
        }
        hasher.digest().max(1)
    }

    /// Takes the next event.
    pub(super) fn next(&mut self) -> Result<Option<(Place, proto::Event)>, Failure> {
        if self.taken == self.count {
            return Ok(None);
        }
        self.taken += 1;
        self.read_event().map(Some).map_err(Failure::io(SPOOLING))
    }

    fn read_event(&mut self) -> io::Result<(Place, proto::Event)> {
        let mut head = [0_usize.to_le_bytes(); 4];
        self.file.read_exact(head.as_flattened_mut())?;
        let [index, line, index_in_line, bytes] = head.map(usize::from_le_bytes);
        let mut encoded = vec![0; bytes];
        self.file.read_exact(&mut encoded)?;
        let event = proto::Event::decode(bytes::Bytes::from(encoded))?;
        Ok((
            Place {
                index,
                line,
                index_in_line,
            },
            event,
        ))
    }

    /// Returns all events, for one batch.
    pub(super) fn into_batch(mut self) -> Result<Vec<proto::Event>, Failure> {
        let count = self.count;
        if count > BATCH_EVENTS {
            return usage(&format!(
                "{count} events are too many for one batch, at most {BATCH_EVENTS} are allowed"
            ));
        }
        let events = std::iter::from_fn(|| self.next().transpose());
        events.map(|next| next.map(|(_, event)| event)).collect()
    }
}

/// Refuses an event that a node would refuse, together with all others of its batch.
fn check(event: proto::Event, place: Place) -> Result<(), Failure> {
    check_event(event).map_err(|invalid| {
        let faults = input::first_faults(invalid.0, |fault| {
            format!(
                "{place}: {}: {}",
                fault.path.trim_start_matches("event."),
                fault.message
            )
        });
        Failure::Usage(faults.join("\n"))
    })
}
