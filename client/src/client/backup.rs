//! The calls for backups.

use huntlog_proto::CLUSTER_ID_HEADER;
use huntlog_proto::v1::{self, ErrorReason};
use tonic::metadata::AsciiMetadataValue;
use tonic::{Code, Response, Status};

use super::Client;
use crate::cluster::{MEMBERS_PARTITION, Repeat};
use crate::error::CallError;
use crate::read::LogStream;
use crate::status::{own_refusal, refusal_of_status};

impl Client {
    /// Returns the cluster's id. A restored cluster has a new one.
    ///
    /// # Errors
    /// As [`Self::partitions`].
    pub async fn cluster_id(&self) -> Result<String, CallError> {
        // Only members report the number of partitions, and every response has their id.
        self.partitions().await?;
        Ok(self.cluster.id().unwrap_or_default().to_owned())
    }

    /// Returns whether this is the cluster `named`, or was restored from it.
    ///
    /// # Errors
    /// No response in time.
    pub async fn continues_cluster(&self, named: &str) -> Result<bool, CallError> {
        if named == self.cluster_id().await? {
            return Ok(true);
        }
        let header = AsciiMetadataValue::try_from(named).map_err(|_| {
            let message = format!("{named:?} is not the id of a cluster");
            CallError::Refused(
                own_refusal(Code::InvalidArgument, ErrorReason::Invalid, message).into(),
            )
        })?;
        // A node refuses a request for another cluster, and says how that one is related to its own.
        let ask = |attempt: crate::cluster::Attempt, mut request: tonic::Request<_>| {
            request
                .metadata_mut()
                .insert(CLUSTER_ID_HEADER, header.clone());
            async move {
                let Err(status) = attempt.admin().get_status(request).await else {
                    return Err(Status::unavailable("the node belongs to another cluster"));
                };
                let refusal = refusal_of_status(&status);
                if refusal.reason != ErrorReason::HistoryForked
                    && refusal.reason != ErrorReason::WrongCluster
                {
                    return Err(status);
                }
                let headers = status.metadata().clone();
                Ok(Response::from_parts(headers, refusal, Default::default()))
            }
        };
        let refusal = self
            .ask(Repeat::Read, v1::GetStatusRequest {}, &ask)
            .await?;
        Ok(refusal.reason == ErrorReason::HistoryForked)
    }

    /// Opens a stream of the responding node's log, for a backup.
    ///
    /// # Errors
    /// Refused, or no response in time.
    pub async fn read_log(&self, mut request: v1::ReadLogRequest) -> Result<LogStream, CallError> {
        self.fill_consistency(&mut request.consistency);
        let timeout = self.timeout();
        let call = self
            .cluster
            .call(request.partition, timeout, Repeat::Read, |attempt| {
                let mut attempt = self.cluster.apart(&attempt);
                attempt.cover_pools();
                let request = attempt.request_without_deadline(request);
                async move {
                    let response = attempt.admin().read_log(request).await?;
                    Ok(response.map(|stream| LogStream {
                        stream,
                        activity: attempt.activity,
                        timeout,
                    }))
                }
            });
        call.await
    }

    /// Records that a backup has just succeeded, or forgets the last one.
    ///
    /// # Errors
    /// Refused, or no response in time.
    pub async fn record_backup(&self, forget: bool) -> Result<v1::RecordBackupResponse, CallError> {
        let message = v1::RecordBackupRequest { forget };
        self.at(MEMBERS_PARTITION)
            .ask(Repeat::Idempotent, message, rpc!(admin.record_backup))
            .await
    }
}
