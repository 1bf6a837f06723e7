//! The state of hunts and their players.

use huntlog_proto::v1;

use super::Client;
use crate::cluster::Repeat;
use crate::error::CallError;

impl Client {
    /// Returns a hunt's state and definition. Here and in [`Self::player`] and
    /// [`Self::scoreboard`], the client replaces the partition in the request with the hunt's.
    ///
    /// # Errors
    /// NOT_FOUND, or no response in time.
    pub async fn hunt(
        &self,
        mut request: v1::GetHuntRequest,
    ) -> Result<v1::GetHuntResponse, CallError> {
        request.partition = self.likely_partition(&request.hunt).await?;
        self.fill_consistency(&mut request.consistency);
        self.at(request.partition)
            .ask(Repeat::Read, request, rpc!(hunts.get_hunt))
            .await
    }

    /// Returns one page of the hunts: of all partitions, unless the client is from [`Self::at`].
    ///
    /// # Errors
    /// No response in time, or a page size out of range.
    pub async fn hunts(
        &self,
        mut request: v1::ListHuntsRequest,
    ) -> Result<v1::ListHuntsResponse, CallError> {
        self.fill_consistency(&mut request.consistency);
        // A cluster that was formed with one partition may have pools that this client does not know.
        request.every_partition =
            self.pin.is_none() && (self.partition() == 0 || self.partitions().await? > 1);
        request.partition = self.partition();
        self.ask(Repeat::Read, request, rpc!(hunts.list_hunts))
            .await
    }

    /// Returns one player of a hunt.
    ///
    /// # Errors
    /// NOT_FOUND, or no response in time.
    pub async fn player(
        &self,
        mut request: v1::GetPlayerRequest,
    ) -> Result<v1::GetPlayerResponse, CallError> {
        request.partition = self.likely_partition(&request.hunt).await?;
        self.fill_consistency(&mut request.consistency);
        self.at(request.partition)
            .ask(Repeat::Read, request, rpc!(hunts.get_player))
            .await
    }

    /// Returns one page of a hunt's players, ordered by id.
    ///
    /// # Errors
    /// NOT_FOUND, or no response in time.
    pub async fn players(
        &self,
        mut request: v1::ListPlayersRequest,
    ) -> Result<v1::ListPlayersResponse, CallError> {
        self.fill_consistency(&mut request.consistency);
        self.at(self.likely_partition(&request.hunt).await?)
            .ask(Repeat::Read, request, rpc!(hunts.list_players))
            .await
    }

    /// Returns one page of a hunt's scoreboard.
    ///
    /// # Errors
    /// NOT_FOUND, a page size out of range, or no response in time.
    pub async fn scoreboard(
        &self,
        mut request: v1::GetScoreboardRequest,
    ) -> Result<v1::GetScoreboardResponse, CallError> {
        request.partition = self.likely_partition(&request.hunt).await?;
        self.fill_consistency(&mut request.consistency);
        self.at(request.partition)
            .ask(Repeat::Read, request, rpc!(hunts.get_scoreboard))
            .await
    }
}
