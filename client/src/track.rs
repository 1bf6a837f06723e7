//! Tracks: companion hunts in a pool that take one hunt's high-volume events.

use futures::future::try_join_all;
use huntlog_ids::{composed, shard_id};
use huntlog_proto::v1::{self, ErrorReason, RejectReason, event_outcome::Outcome};
use tonic::Code;
use xxhash_rust::xxh3::xxh3_64;

use crate::error::{AppendError, CallError, Cause};
use crate::status::{own_refusal, transport_refusal};
use crate::{Client, Producer, event, limits};

/// The shards that take a hunt's `Custom` events in a pool. Each is an ordinary hunt, and the shards
/// take the pool's partitions in turn. A player's events keep their order, since they share a shard.
/// They have no order against the hunt itself, and its end does not close the track.
///
/// ```no_run
/// # async fn example(client: huntlog_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// let track = client.create_track("positions", "pier", 4).await?;
/// let fix = huntlog_client::event::custom(track.hunt_of("ann"), "ann", "gps", "52.37,4.90");
/// client.session("gps-1").await?.append(fix).await?.await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Track {
    hunts: Vec<String>,
}

impl Track {
    fn new(pool: &str, hunt: &str, shards: u32) -> Self {
        let hunt = composed(hunt);
        let hunts = (0..shards).map(|shard| shard_id(pool, &hunt, shard));
        Self {
            hunts: hunts.collect(),
        }
    }

    /// Returns the number of shards, which never changes.
    #[must_use]
    pub fn shards(&self) -> u32 {
        u32::try_from(self.hunts.len()).expect("at most TRACK_SHARDS")
    }

    /// Returns the ids of the shards, for a filter that reads the whole track.
    #[must_use]
    pub fn hunts(&self) -> &[String] {
        &self.hunts
    }

    /// Returns the id of the shard that takes a player's events. Events without a player go to the
    /// first. All programs must agree on this rule, so it never changes.
    #[must_use]
    pub fn hunt_of(&self, player: &str) -> &str {
        let hash = match player {
            "" => 0,
            _ => xxh3_64(composed(player).as_bytes()),
        };
        let shard = usize::try_from(hash % u64::from(self.shards()));
        &self.hunts[shard.expect("at most TRACK_SHARDS")]
    }
}

impl Client {
    /// Creates the track of `hunt` in `pool`, unless it exists with this many `shards`. Repeating
    /// the call completes one that was interrupted.
    ///
    /// # Errors
    /// NOT_FOUND for an unknown pool or hunt. INVALID unless there are 1 to
    /// [`limits::TRACK_SHARDS`] shards, if a shard's id would be too long or belongs to another
    /// hunt, or if the track exists with another number of shards. No response in time.
    pub async fn create_track(
        &self,
        pool: &str,
        hunt: &str,
        shards: u32,
    ) -> Result<Track, CallError> {
        if !(1..=limits::TRACK_SHARDS).contains(&shards) {
            let max = limits::TRACK_SHARDS;
            return Err(invalid(format!(
                "a track has 1 to {max} shards, not {shards}"
            )));
        }
        let track = Track::new(pool, hunt, shards);
        if let Some(id) = track.hunts.iter().find(|id| id.len() > limits::NAME_BYTES) {
            let (bytes, max) = (id.len(), limits::NAME_BYTES);
            return Err(invalid(format!(
                "the shard {id:?} would have an id of {bytes} bytes; at most {max} are allowed"
            )));
        }
        let found = match self.find_track(pool, hunt).await? {
            Some(found) => found,
            None => {
                self.title_of(hunt).await?;
                // An existing hunt counts as a shard only if an interrupted attempt has left it.
                try_join_all(track.hunts[1..].iter().map(|id| self.find_shard(id))).await?;
                let name = format!("track-{:016x}", self.cluster.next_seed());
                let producer = self.unpinned().session(&name).await?;
                // The first shard announces the track, so it is created once the others exist.
                let others = track.hunts[1..].iter();
                try_join_all(others.map(|id| self.create_shard(&producer, id, shards))).await?;
                if self
                    .create_shard(&producer, &track.hunts[0], shards)
                    .await?
                {
                    return Ok(track);
                }
                self.track(pool, hunt).await?
            }
        };
        match found.shards() {
            actual if actual == shards => Ok(found),
            actual => Err(invalid(format!(
                "the track of {hunt:?} in pool {pool:?} has {actual} shards, not {shards}; that number cannot be changed"
            ))),
        }
    }

    /// Returns the track of `hunt` in `pool`.
    ///
    /// # Errors
    /// NOT_FOUND for an unknown pool or track; INVALID if another hunt has the id of the first
    /// shard; no response in time.
    pub async fn track(&self, pool: &str, hunt: &str) -> Result<Track, CallError> {
        let found = self.find_track(pool, hunt).await?;
        found.ok_or_else(|| not_found(format!(
            "hunt {hunt:?} has no track in pool {pool:?}; create one with `huntctl track create`"
        )))
    }

    async fn find_track(&self, pool: &str, hunt: &str) -> Result<Option<Track>, CallError> {
        if self.layout().await?.pool(pool).is_none() {
            return Err(not_found(format!(
                "the cluster has no pool {pool:?}; add it with `huntctl pool add`"
            )));
        }
        let first = shard_id(pool, &composed(hunt), 0);
        let shards = self.find_shard(&first).await?;
        Ok(shards.map(|shards| Track::new(pool, hunt, shards)))
    }

    /// Returns the number of shards in a shard's title; `None` if no hunt has that id.
    async fn find_shard(&self, id: &str) -> Result<Option<u32>, CallError> {
        let Some(title) = self.find_title(id).await? else {
            return Ok(None);
        };
        match shards_in_title(&title) {
            Some(shards) => Ok(Some(shards)),
            None => Err(invalid(format!(
                "hunt {id:?} is not a shard of a track: its title is {title:?}"
            ))),
        }
    }

    /// Returns `None` if no hunt has that id, or none can have it.
    pub(crate) async fn find_title(&self, id: &str) -> Result<Option<String>, CallError> {
        if id.len() > limits::NAME_BYTES {
            return Ok(None);
        }
        match self.title_of(id).await {
            Err(CallError::Refused(it)) if it.reason == ErrorReason::NotFound => Ok(None),
            title => title.map(Some),
        }
    }

    async fn title_of(&self, hunt: &str) -> Result<String, CallError> {
        let request = v1::GetHuntRequest {
            hunt: hunt.to_owned(),
            ..Default::default()
        };
        let hunt = self.hunt(request).await?.hunt.unwrap_or_default();
        Ok(hunt.definition.unwrap_or_default().title)
    }

    /// Creates a shard. Returns false if it may have existed already.
    async fn create_shard(
        &self,
        producer: &Producer,
        id: &str,
        shards: u32,
    ) -> Result<bool, CallError> {
        // A definition needs a clue with an answer. Nobody can attempt it: the hunt stays a draft.
        let clue = v1::Clue {
            id: "none".to_owned(),
            answers: vec!["none".to_owned()],
            ..Default::default()
        };
        let definition = v1::HuntDefinition {
            title: track_title(shards),
            clues: vec![clue],
            ..Default::default()
        };
        let created = async {
            producer
                .append(event::hunt_created(id, definition))
                .await?
                .await
        };
        let created = created.await.map_err(|error| self.call_error(&error))?;
        match created.outcome.and_then(|it| it.outcome) {
            Some(Outcome::Rejected(it)) if it.reason() != RejectReason::HuntExists => {
                let reason = it.reason().as_str_name();
                Err(invalid(format!("the shard {id:?} was rejected: {reason}")))
            }
            outcome => Ok(matches!(outcome, Some(Outcome::Accepted(_)))),
        }
    }

    /// Converts the failure of an append that is safe to repeat.
    pub(crate) fn call_error(&self, error: &AppendError) -> CallError {
        match error.cause() {
            Cause::Refused(refusal) => CallError::Refused(refusal.clone()),
            Cause::Closed => CallError::Closed,
            Cause::DeadlineExceeded { last: Some(last) } => CallError::Unavailable {
                timeout: self.timeout(),
                attempts: 1,
                last: last.clone(),
            },
            cause => self.unavailable(cause.to_string()),
        }
    }

    pub(crate) fn unavailable(&self, why: String) -> CallError {
        CallError::Unavailable {
            timeout: self.timeout(),
            attempts: 1,
            last: transport_refusal(why).into(),
        }
    }
}

/// The title of a shard, from which other programs learn the number of shards.
fn track_title(shards: u32) -> String {
    format!("Track of {shards} shards")
}

pub(crate) fn shards_in_title(title: &str) -> Option<u32> {
    (1..=limits::TRACK_SHARDS).find(|shards| title == track_title(*shards))
}

pub(crate) fn invalid(message: String) -> CallError {
    CallError::Refused(own_refusal(Code::InvalidArgument, ErrorReason::Invalid, message).into())
}

pub(crate) fn not_found(message: String) -> CallError {
    CallError::Refused(own_refusal(Code::NotFound, ErrorReason::NotFound, message).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values follow from those in `the_partition_of_a_hunt_never_changes`, which come from
    /// xxHash's C library.
    #[test]
    fn the_shard_of_a_player_never_changes() {
        let track = Track::new("gps", "pier", 64);
        for (player, shard) in [("", 0), ("h", 38), ("caf\u{e9}", 63), ("cafe\u{301}", 63)] {
            assert_eq!(track.hunt_of(player), format!("@gps/pier#{shard}"));
        }
    }
}
