//! The caller of a request, and the checks of its scopes and quotas. Each refusal is recorded.

use std::collections::BTreeSet;
use std::fmt::{self, Debug};
use std::net::SocketAddr;
use std::sync::Arc;

use huntlog_access::{ALL_HUNTS, Forbidden, Identity, Permission, Subject};
use huntlog_machine::groups::Policy;
use huntlog_proto::v1;
use huntlog_raft::NodeId;
use tonic::{Request, Status};
use tonic_types::StatusExt as _;

use super::audit::{Audit, AuditLine};
use super::security::Security;
use crate::admission::SubscriptionPermit;
use crate::errors::{ApiError, Operation, Unauthenticated};
use crate::partition::Partitions;
use crate::telemetry::Method;
use crate::wire::{check_scopes, describe_organiser_events, written_hunts};

/// An admitted caller. It is in the extensions of every request that reaches a handler.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) security: Arc<Security>,
    /// The caller's identity and rights. A forwarded request has all rights, since the forwarding
    /// node has enforced its own access file, unless that node has no replica and only relays it.
    pub(crate) identity: Arc<Identity>,
    pub(crate) method: Method,
    pub(crate) remote: Option<SocketAddr>,
    /// The node that has forwarded the request.
    pub(crate) via: Option<NodeId>,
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

    pub(crate) fn refuse(&self, error: ApiError) -> ApiError {
        self.security.record_refusal(&error, || self.audit_line());
        error
    }

    fn forbid(&self, lack: Forbidden, field: Option<String>) -> ApiError {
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

    /// Checks the part of the request that is in `field`.
    pub(crate) fn check(
        &self,
        subject: Subject<'_>,
        field: Option<&dyn fmt::Display>,
    ) -> Result<(), ApiError> {
        let decided = self.identity.decide(self.method.rule(), subject).map(drop);
        decided.map_err(|lack| self.forbid(lack, field.map(ToString::to_string)))
    }

    /// Checks that the hunt in `field` is in scope.
    pub(crate) fn check_hunt(&self, hunt: &str, field: impl fmt::Display) -> Result<(), ApiError> {
        self.check(Subject::Hunt(hunt), Some(&field))
    }

    /// Checks that the hunts which a filter names are in scope, and that the caller may know its players.
    pub(crate) fn check_filter(&self, filter: Option<&v1::Filter>) -> Result<(), ApiError> {
        if self.identity.hides_player_ids && filter.is_some_and(|it| !it.players.is_empty()) {
            let field = Some("filter.players".to_owned());
            return Err(self.forbid(Forbidden::Method(Permission::Read), field));
        }
        let mut hunts = filter.iter().flat_map(|filter| &filter.hunts).enumerate();
        hunts.try_for_each(|(at, hunt)| self.check_hunt(hunt, format_args!("filter.hunts[{at}]")))
    }

    /// Checks that the caller may call the method at all.
    pub(crate) fn check_method(&self) -> Result<(), ApiError> {
        let decided = self
            .identity
            .decide_call(self.method.name(), self.method.rule());
        decided.map(drop).map_err(|lack| self.forbid(lack, None))
    }

    /// Checks that a session to be opened is in scope.
    pub(crate) fn check_session(&self, session: &str) -> Result<(), ApiError> {
        self.check(Subject::Session(session), Some(&"session"))
    }

    /// Checks that the caller may work for a group under this name. The scope of its sessions says
    /// for which groups.
    pub(crate) fn check_worker(&self, group: &str, worker: &str) -> Result<(), ApiError> {
        let session = format!("group/{group}/{worker}");
        self.check(Subject::Session(&session), Some(&"attach.worker"))
    }

    /// Decides whether all hunts of a group are in scope, without recording a refusal.
    pub(crate) fn decide_group(&self, policy: &Policy) -> Result<(), Forbidden> {
        let named = written_hunts(&policy.filter);
        let all = named.is_empty().then_some(ALL_HUNTS);
        let decide = |hunt| {
            self.identity
                .decide(self.method.rule(), Subject::Hunt(hunt))
        };
        let mut hunts = named.iter().map(String::as_str).chain(all);
        hunts.try_for_each(|hunt| decide(hunt).map(drop))
    }

    /// Checks that all hunts of the group in `field` are in scope.
    pub(crate) fn check_group(&self, policy: &Policy, field: &str) -> Result<(), ApiError> {
        let decided = self.decide_group(policy);
        decided.map_err(|lack| self.forbid(lack, Some(field.to_owned())))
    }

    /// Checks that the caller may ask about the past.
    pub(crate) fn check_past(&self) -> Result<(), ApiError> {
        self.check(Subject::Past, Some(&"at"))
    }

    /// Checks that the caller may append all of `batch`, and audits its organisers' events.
    pub(crate) fn admit_batch(&self, batch: &v1::Batch) -> Result<(), ApiError> {
        let checked = check_scopes(&self.identity, self.method.rule(), batch);
        checked.map_err(|(lack, field)| self.forbid(lack, Some(field)))?;
        if self.identity.lifecycle
            && let Some(events) = describe_organiser_events(&self.identity.name, batch)
        {
            self.note_append(events);
        }
        Ok(())
    }

    pub(crate) fn note_append(&self, arguments: String) {
        self.security.audit.note_append(&AuditLine {
            event: "append",
            arguments: Some(arguments),
            ..self.audit_line()
        });
    }

    /// Audits that this node has taken a message from `node`, which is no member that it knows.
    pub(crate) fn note_outsider(&self, node: NodeId) {
        // Without a certificate the id is only a claim, and any number of them can be made.
        let subject = self.certified.map(|id| id.to_string()).unwrap_or_default();
        if self
            .security
            .is_line_due("outsider", &format!("{subject} {}", self.method.name()))
        {
            self.security.audit.note_refusal(&AuditLine {
                event: "outsider",
                reason: Some(format!(
                    "a message was taken from node {node}, which is not a known member"
                )),
                ..self.audit_line()
            });
        }
    }

    /// Audits, and warns, that `node` takes part in Raft here although it is no known member.
    pub(crate) fn warn_of_outsider(&self, node: NodeId) {
        self.note_outsider(node);
        if self.certified.is_some() && self.security.is_line_due("outsider", &node.to_string()) {
            tracing::warn!(
                node = node.0,
                "a node that is not a known member leads or asks for votes; unless it was just added, its certificate is misused"
            );
        }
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
            let leaders = all.values().filter_map(|it| it.leader_id());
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
