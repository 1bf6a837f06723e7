//! The calls that place replicas and add partitions.

use std::time::Duration;

use huntlog_proto::v1;

use super::{Client, Written};
use crate::cluster::{MEMBERS_PARTITION, Repeat};
use crate::error::CallError;

impl Client {
    /// Keeps each partition on `replicas` nodes instead of on all, for good. A node that is silent
    /// for `heal_after` loses its replicas to the others; a delay of zero turns that off. 0 replicas
    /// and `None` keep the present settings. Idempotent.
    ///
    /// # Errors
    /// TOO_FEW_NODES, INVALID, or no response in time.
    pub async fn set_placement(
        &self,
        replicas: u32,
        heal_after: Option<Duration>,
    ) -> Result<Written<v1::SetPlacementResponse>, CallError> {
        // The node refuses a delay that is too long, and names the limit.
        let too_long = prost_types::Duration {
            seconds: i64::from(u32::MAX),
            nanos: 0,
        };
        let heal_after = heal_after.map(|delay| delay.try_into().unwrap_or(too_long));
        let message = v1::SetPlacementRequest {
            replicas,
            heal_after,
        };
        self.at(MEMBERS_PARTITION)
            .write(Repeat::Idempotent, message, rpc!(admin.set_placement))
            .await
    }

    /// Returns the nodes of each partition and the moves in progress, as the responding node knows
    /// them.
    ///
    /// # Errors
    /// No response in time.
    pub async fn placement(&self) -> Result<v1::GetPlacementResponse, CallError> {
        let message = v1::GetPlacementRequest {};
        self.at(MEMBERS_PARTITION)
            .ask(Repeat::Read, message, rpc!(admin.get_placement))
            .await
    }

    /// Adds `partitions` for the hunts whose ids start with `@name/`. Idempotent. Without `force`,
    /// it is refused while subscribers or workers that do not know pools are connected.
    ///
    /// # Errors
    /// POOL_EXISTS, OLD_CONSUMERS, INVALID, or no response in time.
    pub async fn add_pool(
        &self,
        name: &str,
        partitions: u32,
        force: bool,
    ) -> Result<Written<v1::AddPoolResponse>, CallError> {
        let message = v1::AddPoolRequest {
            name: name.to_owned(),
            partitions,
            force,
        };
        let added = self
            .at(MEMBERS_PARTITION)
            .write(Repeat::Idempotent, message, rpc!(admin.add_pool))
            .await?;
        self.cluster.learn_pools(added.response.pool.as_slice());
        Ok(added)
    }
}
