//! The events a benchmark appends.

use std::sync::LazyLock;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use huntlog_client::{Track, event, proto};

/// The size of the stamp that begins a payload. The stamp holds the run's id and the time at
/// which the batch was due.
pub(super) const STAMP_BYTES: usize = 16;

/// The custom type of the events.
pub(super) const TYPE: &str = "load";

/// The number of player names to use when no players are registered.
const UNKNOWN_PLAYERS: u32 = 1_000;

/// The random bytes from which payloads are cut, so that no file system or disk compresses them.
static NOISE: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut noise = vec![0; 4 << 20];
    rand::fill(&mut noise[..]);
    noise
});

/// Generates [`NOISE`] now. Otherwise the first request would, and its latency would include that.
pub(super) fn prepare() {
    LazyLock::force(&NOISE);
}

/// Returns the names of each hunt's players. If `registered` is 0, returns [`UNKNOWN_PLAYERS`]
/// unregistered names.
pub(super) fn players(registered: u32) -> impl Iterator<Item = String> + Clone {
    let count = match registered {
        0 => UNKNOWN_PLAYERS,
        count => count,
    };
    (0..count).map(|n| format!("player-{n:03}"))
}

#[derive(Debug)]
pub(super) struct Payloads {
    hunts: Vec<String>,
    players: Vec<String>,
    batch: usize,
    event_bytes: usize,
    /// The number that identifies this run in the stamps of its events; `None` if they are
    /// not stamped.
    run: Option<u64>,
    /// Whether a batch is of one hunt and many players, instead of one player and many hunts.
    is_by_players: bool,
}

impl Payloads {
    /// Creates a generator of batches with `batch` events in these hunts, each with
    /// `registered` players. With a `run`, the first event of each batch is stamped with
    /// the time at which the batch was due.
    pub(super) fn new(
        hunts: Vec<String>,
        registered: u32,
        batch: u16,
        event_bytes: u32,
        run: Option<u64>,
    ) -> Self {
        Self {
            hunts,
            players: players(registered).collect(),
            batch: usize::from(batch),
            event_bytes: event_bytes as usize,
            run,
            is_by_players: false,
        }
    }

    /// Fills each batch with events of one hunt, by its players in turn, as a game server would.
    pub(super) fn by_players(mut self) -> Self {
        self.is_by_players = true;
        self
    }

    /// Keeps only the players whose shard in `track`, if there is one, is the generator's hunt.
    pub(super) fn sharded(mut self, track: Option<&Track>) -> Self {
        if let Some(track) = track {
            self.players
                .retain(|player| track.hunt_of(player) == self.hunts[0]);
        }
        self
    }

    pub(super) fn hunts(&self) -> &[String] {
        &self.hunts
    }

    /// Returns endless payloads, from a random place on.
    fn payloads(&self) -> impl Iterator<Item = Bytes> {
        let bytes = self.event_bytes;
        let starts = NOISE.len() - bytes;
        let first = rand::random_range(0..starts);
        (0..).map(move |number| {
            let start = (first + number * bytes) % starts;
            Bytes::from_static(&NOISE[start..start + bytes])
        })
    }

    /// Generates the events of one request of a session. `due` is the time at which the
    /// request was due, counted from the run's origin. If the run is stamped, the first
    /// event carries this time.
    pub(super) fn batch(&self, request: u64, session: usize, due: Duration) -> Vec<proto::Event> {
        let count = self.hunts.len() as u64;
        let first = usize::try_from(request % count).expect("below a length");
        if self.is_by_players {
            let turn = usize::try_from(request / count).unwrap_or(0) * self.batch;
            let players =
                (turn..turn + self.batch).map(|it| &self.players[it % self.players.len()]);
            let event = |(player, payload): (&String, _)| {
                event::custom(&self.hunts[first], player, TYPE, payload)
            };
            return players.zip(self.payloads()).map(event).collect();
        }
        // Over time every player of every hunt has a turn.
        let turn = session as u64 + request / count;
        let turn = usize::try_from(turn % self.players.len() as u64).expect("below a length");
        let player = &self.players[turn];
        let hunts = self.hunts.iter().cycle().skip(first);
        let mut events: Vec<_> = hunts
            .take(self.batch)
            .zip(self.payloads())
            .map(|(hunt, payload)| event::custom(hunt, player, TYPE, payload))
            .collect();
        if let Some(run) = self.run {
            let mut payload = BytesMut::with_capacity(self.event_bytes);
            payload.put_u64_le(run);
            payload.put_u64_le(u64::try_from(due.as_nanos()).unwrap_or(u64::MAX));
            payload.put_slice(&NOISE[STAMP_BYTES..self.event_bytes]);
            events[0] = event::custom(&self.hunts[first], player, TYPE, payload);
        }
        events
    }
}

/// Returns the time at which a committed event was due, counted from the run's origin.
/// Only the first event of each batch of this run is stamped with that time; the result is
/// `None` for all other events.
pub(super) fn due_of(run: u64, event: &proto::CommittedEvent) -> Option<Duration> {
    let proto::event::Kind::Custom(custom) = event.event.as_ref()?.kind.as_ref()? else {
        return None;
    };
    let (stamped_run, rest) = custom.payload.split_first_chunk()?;
    let due = rest.first_chunk()?;
    let ours = custom.r#type == TYPE && u64::from_le_bytes(*stamped_run) == run;
    ours.then(|| Duration::from_nanos(u64::from_le_bytes(*due)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn committed(event: proto::Event) -> proto::CommittedEvent {
        proto::CommittedEvent {
            event: Some(event),
            ..Default::default()
        }
    }

    #[test]
    fn the_first_event_of_a_batch_carries_its_due_time() {
        let hunts = vec!["a".to_owned(), "b".to_owned()];
        let due = Duration::from_micros(1_234_567);
        let payloads = |run| Payloads::new(hunts.clone(), 0, 3, 256, run);
        let events = payloads(Some(7)).batch(1, 0, due);
        let names: Vec<_> = events.iter().map(|event| event.hunt.as_str()).collect();
        assert_eq!(names, ["b", "a", "b"]);
        let stamps = |run| {
            let events = events.clone().into_iter().map(committed);
            events.map(|event| due_of(run, &event)).collect::<Vec<_>>()
        };
        assert_eq!(stamps(7), [Some(due), None, None]);
        assert_eq!(stamps(8), [None, None, None]);
        let plain = payloads(None).batch(0, 0, due).remove(0);
        assert_eq!(due_of(7, &committed(plain)), None);
    }

    #[test]
    fn payloads_do_not_compress() {
        use std::io::Write as _;
        let payloads = Payloads::new(vec!["a".to_owned()], 0, 1_000, 256, None);
        let mut compressed = flate2::write::DeflateEncoder::new(Vec::new(), Default::default());
        for event in payloads.batch(0, 0, Duration::ZERO) {
            let Some(proto::event::Kind::Custom(custom)) = event.kind else {
                panic!("{event:?}");
            };
            compressed.write_all(&custom.payload).expect("written");
        }
        assert!(compressed.finish().expect("finished").len() >= 256_000);
    }

    #[test]
    fn payloads_cover_every_player_of_every_hunt() {
        let hunts = vec!["a".to_owned(), "b".to_owned(), "c".to_owned()];
        let payloads = Payloads::new(hunts, 4, 1, 8, None);
        let events = (0..24).flat_map(|request| payloads.batch(request, 0, Duration::ZERO));
        let pairs: BTreeSet<_> = events.map(|event| (event.hunt, event.player)).collect();
        assert_eq!(pairs.len(), 3 * 4);
    }
}
