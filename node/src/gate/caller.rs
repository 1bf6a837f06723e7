//! The caller of a request, and the checks of its scopes and quotas. Each refusal is recorded.

use std::collections::BTreeSet;
use std::fmt::{self, Debug};
use std::net::SocketAddr;
use std::sync::Arc;

use huntlog_access::{Forbidden, Identity, Permission};
use huntlog_proto::v1;
use huntlog_raft::NodeId;
use tonic::{Request, Status};
use tonic_types::StatusExt as _;

use super::audit::{Audit, AuditLine};
use super::quota::SubscriptionPermit;
use super::security::Security;
use crate::answers::{ApiError, Operation, Unauthenticated};
use crate::partitions::Partitions;
use crate::telemetry::Method;
use crate::wire::check_scopes;

/// An admitted caller. It is in the extensions of every request that reaches a handler.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) security: Arc<Security>,
    /// The caller's identity and rights. A forwarded request has all rights, since the forwarding
    /// node has enforced its own access file.
    pub(crate) identity: Arc<Identity>,
    pub(super) method: Method,
    pub(super) remote: Option<SocketAddr>,
    /// The node that has forwarded the request.
    pub(super) via: Option<NodeId>,
    /// The node whose certificate the connection has.
    pub(crate) certified: Option<NodeId>,
}

impl Debug for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.identity.name)
    }
}

impl Caller {
    pub(crate) fn of<Q>(request: &Request<Q>) -> Self {
        request
            .extensions()
            .get::<Self>()
            .expect("both ports have an access layer")
            .clone()
    }

    fn audit_line(&self) -> AuditLine {
        AuditLine {
            identity: Some(self.identity.name.clone()),
            remote: self.remote,
            via: self.via,
            method: Some(self.method.name()),
            ..AuditLine::default()
        }
    }

    /// Records a refusal, and returns it.
    pub(crate) fn refuse(&self, error: ApiError) -> ApiError {
        self.security.record_refusal(&error, || self.audit_line());
        error
    }

    pub(super) fn forbid(&self, lack: Forbidden, field: Option<String>) -> ApiError {
        let identity = self.identity.name.clone();
        self.refuse(ApiError::Forbidden {
            identity,
            lack,
            field,
        })
    }

    /// Checks that a peer claims to be the node that its certificate names. `is_sender` returns
    /// whether the request names the given node as its sender.
    pub(crate) fn check_sender(&self, is_sender: impl FnOnce(u64) -> bool) -> Result<(), Status> {
        match self.certified.filter(|node| !is_sender(node.0)) {
            Some(node) => {
                let error = self.refuse(Unauthenticated::OtherNode(node).into());
                Err(error.into_status(Operation::Write))
            }
            None => Ok(()),
        }
    }

    /// Checks that the hunt in `field` is in scope.
    pub(crate) fn check_hunt(&self, hunt: &str, field: impl fmt::Display) -> Result<(), ApiError> {
        self.identity
            .check_hunt(hunt)
            .map_err(|lack| self.forbid(lack, Some(field.to_string())))
    }

    /// Checks that the hunts which a filter names are in scope.
    pub(crate) fn check_filter(&self, filter: Option<&v1::Filter>) -> Result<(), ApiError> {
        let mut hunts = filter.iter().flat_map(|filter| &filter.hunts).enumerate();
        hunts.try_for_each(|(at, hunt)| self.check_hunt(hunt, format_args!("filter.hunts[{at}]")))
    }

    /// Checks that a session to be opened is in scope.
    pub(crate) fn check_session(&self, session: &str) -> Result<(), ApiError> {
        let checked = self.identity.check_session(session);
        checked.map_err(|lack| self.forbid(lack, Some("session".to_owned())))
    }

    /// Checks that the caller may work for a group under this name. A worker both reads and writes,
    /// and the scope of its sessions says for which groups.
    pub(crate) fn check_worker(&self, group: &str, worker: &str) -> Result<(), ApiError> {
        let may_read = self.identity.check_permission(Permission::Read);
        may_read.map_err(|lack| self.forbid(lack, None))?;
        let in_scope = self
            .identity
            .check_session(&format!("group/{group}/{worker}"));
        in_scope.map_err(|lack| self.forbid(lack, Some("attach.worker".to_owned())))
    }

    /// Checks that the hunts of a group's filter are in scope. An empty list stands for all hunts.
    pub(crate) fn check_group_hunts(&self, hunts: &[String]) -> Result<(), ApiError> {
        if hunts.is_empty() && !self.identity.hunts.is_everything() {
            return Err(self.forbid(
                Forbidden::Hunt("*".to_owned()),
                Some("attach.group".to_owned()),
            ));
        }
        hunts
            .iter()
            .try_for_each(|hunt| self.check_hunt(hunt, "attach.group"))
    }

    /// Checks that the caller may ask about the past, in which players were not yet hidden.
    pub(crate) fn check_past(&self) -> Result<(), ApiError> {
        let may_read = self.identity.check_permission(Permission::Read);
        may_read
            .map(drop)
            .map_err(|lack| self.forbid(lack, Some("at".to_owned())))
    }

    /// Checks that the caller may see answers.
    pub(crate) fn check_answers(&self) -> Result<(), ApiError> {
        match self.identity.answers {
            true => Ok(()),
            false => Err(self.forbid(Forbidden::Answers, None)),
        }
    }

    /// Checks that the caller may append all of `batch`.
    pub(crate) fn check_batch(&self, batch: &v1::Batch) -> Result<(), ApiError> {
        check_scopes(&self.identity, batch).map_err(|(lack, field)| self.forbid(lack, Some(field)))
    }

    /// Charges a write to the caller's quota. Only the partition's leader calls this.
    pub(crate) fn charge_write(
        &self,
        partitions: &Partitions,
        events: usize,
        bytes: usize,
    ) -> Result<(), ApiError> {
        let count_leaders = || {
            let all = partitions.all();
            let leaders = all.values().filter_map(|it| it.group().state().leader);
            leaders.collect::<BTreeSet<_>>().len().max(1) as u64
        };
        let charged = self
            .security
            .charge_batch(&self.identity.name, events, bytes, count_leaders);
        charged.map_err(|error| self.refuse(error))
    }

    /// Counts a subscription against the caller's quota on this node.
    pub(crate) fn count_subscription(&self) -> Result<Option<SubscriptionPermit>, ApiError> {
        let counted = self.security.quotas.count_subscription(&self.identity);
        counted.map_err(|error| self.refuse(error))
    }

    /// Runs the administrative `work` once the call is in the audit log, then audits the result.
    pub(crate) async fn audit_call<A>(
        &self,
        arguments: String,
        work: impl Future<Output = Result<A, Status>>,
    ) -> Result<A, Status> {
        let audit = &self.security.audit;
        let line = AuditLine {
            request: Some(uuid::Uuid::new_v4().to_string()),
            ..self.audit_line()
        };
        let call = AuditLine {
            event: "call",
            arguments: Some(arguments),
            ..line.clone()
        };
        let outcome = Some("UNKNOWN".to_owned());
        let mut result = LineOnDrop(
            audit,
            AuditLine {
                event: "result",
                outcome,
                ..line
            },
        );
        let done = match audit.write_line(&call).await {
            Ok(()) => work.await,
            Err(error) => Err(error.into_status(Operation::Write)),
        };
        result.1.reason = done
            .as_ref()
            .err()
            .map(|status| status.message().to_owned());
        result.1.outcome = match &done {
            Ok(_) => Some("OK".to_owned()),
            Err(status) => status.get_details_error_info().map(|info| info.reason),
        };
        done
    }

    /// Returns a caller with every right.
    #[cfg(test)]
    pub(crate) fn local() -> Self {
        Self {
            security: Security::of_sample(),
            identity: Identity::unrestricted(huntlog_access::LOCAL).into(),
            method: Method::APPEND,
            remote: None,
            via: None,
            certified: None,
        }
    }
}

/// A line that is written even if the caller goes away and its handler is dropped.
struct LineOnDrop<'a>(&'a Audit, AuditLine);

impl Drop for LineOnDrop<'_> {
    fn drop(&mut self) {
        self.0.note_line(&self.1);
    }
}
