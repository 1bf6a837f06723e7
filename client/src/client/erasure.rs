//! Erasing a player and deleting a hunt, in the hunt and in its tracks.

use futures::future::try_join_all;
use huntlog_ids::{composed, shard_id};
use huntlog_proto::v1::{self, RejectReason, event::Kind, event_outcome::Outcome};

use super::Client;
use crate::error::{CallError, Disposition};
use crate::track::{invalid, not_found, shards_in_title};
use crate::{event, limits};

/// The error of [`Client::erase_player`] and [`Client::delete_hunt`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ErasureError {
    /// The call failed before it had changed anything.
    #[error(transparent)]
    NotBegun(#[from] CallError),
    /// A part may be done. Repeating the call finishes it.
    #[error("not finished in {}: {cause}; repeat it to finish", .left.join(", "))]
    Unfinished {
        /// The hunt and the shards that are not known to be done.
        left: Vec<String>,
        /// The failure at the first of them.
        cause: CallError,
    },
}

impl Client {
    /// Erases a player in a hunt and its tracks. Returns the ids of the tracks' shards.
    /// It cannot be undone, and is safe to repeat.
    ///
    /// # Errors
    /// NOT_FOUND if no stored event has the id, not even a rejected one; those of
    /// [`Self::shards_of`] and [`Self::append_keyed`].
    pub async fn erase_player(
        &self,
        hunt: &str,
        player: &str,
    ) -> Result<Vec<String>, ErasureError> {
        let shards = self.shards_of(hunt).await?;
        self.check_player(hunt, &shards, player).await?;
        let erased = Kind::PlayerErased(v1::PlayerErased {});
        self.erase(hunt, shards, |id| {
            vec![event::of_kind(id, player, erased.clone())]
        })
        .await
    }

    /// Deletes a draft, finished or cancelled hunt, and its tracks in any state. Returns the ids of
    /// the shards that were left to delete. It cannot be undone, and is safe to repeat.
    ///
    /// # Errors
    /// INVALID if the hunt is in another state; those of [`Self::erase_player`].
    pub async fn delete_hunt(&self, hunt: &str) -> Result<Vec<String>, ErasureError> {
        let events = |id: &str| match id == hunt {
            true => vec![event::hunt_deleted(id)],
            false => vec![event::hunt_cancelled(id, ""), event::hunt_deleted(id)],
        };
        self.erase(hunt, self.shards_of(hunt).await?, events).await
    }

    /// Returns the ids of the existing shards of all tracks of `hunt`, which itself need not exist.
    ///
    /// # Errors
    /// FORBIDDEN unless the identity's scope has `@POOL/HUNT#*` for every pool, since a track could
    /// be missed otherwise; no response in time.
    pub async fn shards_of(&self, hunt: &str) -> Result<Vec<String>, CallError> {
        let mut client = self.clone();
        client.consistency = None;
        let (hunt, mut shards) = (composed(hunt), Vec::new());
        for pool in self.layout().await?.pools {
            // Without the first shard, others may be left of a track that was made or deleted in part.
            let first = client.find_title(&shard_id(&pool.name, &hunt, 0)).await?;
            let count = first.as_deref().and_then(shards_in_title);
            let numbers = 0..count.unwrap_or(limits::TRACK_SHARDS);
            let ids = Vec::from_iter(numbers.map(|it| shard_id(&pool.name, &hunt, it)));
            let titles = try_join_all(ids.iter().map(|id| client.find_title(id))).await?;
            for (id, title) in ids.into_iter().zip(titles) {
                if title.is_some_and(|it| count.is_some() || shards_in_title(&it).is_some()) {
                    shards.push(id);
                }
            }
        }
        Ok(shards)
    }

    /// Asks the nodes whether there is anything to erase, in the hunt or in a shard.
    async fn check_player(
        &self,
        hunt: &str,
        shards: &[String],
        player: &str,
    ) -> Result<(), CallError> {
        let mut client = self.clone();
        client.consistency = None;
        for id in [hunt].into_iter().chain(shards.iter().map(String::as_str)) {
            let request = v1::GetPlayerRequest {
                hunt: id.to_owned(),
                player: player.to_owned(),
                search_events: true,
                ..Default::default()
            };
            self.cluster.check_nodes_understand(&request).await?;
            match client.player(request).await {
                Err(CallError::Refused(it)) if it.reason == v1::ErrorReason::NotFound => {}
                found => return found.map(drop),
            }
        }
        Err(not_found(format!(
            "no event of hunt {hunt:?} or its tracks has the player {player:?}, or there is no such hunt; \
             a compaction removes the texts that were sent to a missing hunt"
        )))
    }

    /// Appends to the hunt first, so that its refusal leaves the tracks alone. A check beforehand
    /// would race with the hunt's start or reopening.
    async fn erase(
        &self,
        hunt: &str,
        shards: Vec<String>,
        events: impl Fn(&str) -> Vec<v1::Event>,
    ) -> Result<Vec<String>, ErasureError> {
        let all = [vec![hunt.to_owned()], shards.clone()].concat();
        for (done, id) in all.iter().enumerate() {
            if let Err(cause) = self.append_erasure(id, events(id)).await {
                let left = all[done..].to_vec();
                return Err(match cause {
                    CallError::Refused(ref refusal)
                        if done == 0 && refusal.disposition == Disposition::NotApplied =>
                    {
                        cause.into()
                    }
                    _ => ErasureError::Unfinished { left, cause },
                });
            }
        }
        Ok(shards)
    }

    /// Succeeds if the last event is accepted, or the hunt is deleted already.
    async fn append_erasure(&self, hunt: &str, events: Vec<v1::Event>) -> Result<(), CallError> {
        let key = format!("erasure-{:016x}", self.cluster.next_seed());
        let appended = self.append_keyed(&key, events).await;
        let outcomes = appended.map_err(|error| self.call_error(&error))?.outcomes;
        let reason = match outcomes.and_then(|mut all| all.pop()?.outcome) {
            Some(Outcome::Accepted(_)) => return Ok(()),
            Some(Outcome::Rejected(rejected)) => rejected.reason(),
            None => return Err(self.unavailable("the outcome is no longer kept".to_owned())),
        };
        Err(match reason {
            RejectReason::HuntDeleted => return Ok(()),
            RejectReason::HuntUnknown => not_found(format!("there is no hunt {hunt:?}")),
            RejectReason::IllegalTransition => {
                invalid(format!("finish or cancel hunt {hunt:?} before deleting it"))
            }
            other => invalid(format!("rejected in {hunt:?}: {}", other.as_str_name())),
        })
    }
}
