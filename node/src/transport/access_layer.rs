//! A layer around the services of both gRPC ports. It admits a request by its headers, before
//! any of its body is read.

use std::future::{Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::Either;
use http::{HeaderMap, Request, Response};
use huntlog_access::{Identity, LOCAL, Permission, Role};
use huntlog_raft::NodeId;
use tonic::Status;
use tonic::body::Body;
use tower::{Layer, Service};

use super::info::ConnectionInfo;
use crate::auth::{AuditLine, Caller, ConnectionAuth, Security};
use crate::errors::{ApiError, Operation, Unauthenticated};
use crate::routing::{
    FORWARDED_BY, FORWARDED_FOR, FORWARDED_PUBLIC, FORWARDED_TO, FORWARDED_WITHOUT_IDS,
    GROUPS_READER, NodeContext, RELAYED,
};
use crate::telemetry::{Method, RpcPort};

/// The layer that gives each request of a port its [`Caller`], or refuses it.
#[derive(Clone)]
pub(crate) struct AccessLayer {
    pub(crate) port: RpcPort,
    pub(crate) security: Arc<Security>,
    pub(crate) context: Arc<NodeContext>,
}

impl AccessLayer {
    fn admit_request(&self, request: &mut Request<Body>) -> Result<Caller, Status> {
        let connection = request.extensions().get::<ConnectionInfo>();
        let auth = connection
            .expect("requests come by connections")
            .auth
            .clone();
        let method = Method::from_path(request.uri().path());
        self.admit(&auth, method, request.headers_mut())
    }

    /// Identifies the caller, and checks that it may call `method`.
    pub(crate) fn admit(
        &self,
        auth: &ConnectionAuth,
        method: Method,
        headers: &mut HeaderMap,
    ) -> Result<Caller, Status> {
        let caller = match self.port {
            RpcPort::Client => self.identify_client(auth, method, headers)?,
            RpcPort::Peer => self.identify_peer(auth, method, headers)?,
        };
        match (self.port, method.permission()) {
            (_, None) | (RpcPort::Client, Some(Permission::Peer)) => {
                Err(Status::unimplemented("this port has no such method"))
            }
            (RpcPort::Peer, _) => Ok(caller),
            (RpcPort::Client, Some(_)) => match caller.check_method() {
                Ok(()) => Ok(caller),
                Err(error) => Err(refused(error, method)),
            },
        }
    }

    fn caller(&self, auth: &ConnectionAuth, method: Method, identity: Arc<Identity>) -> Caller {
        Caller {
            security: self.security.clone(),
            identity,
            method,
            remote: auth.remote,
            via: None,
            certified: auth.node(),
        }
    }

    fn identify_client(
        &self,
        auth: &ConnectionAuth,
        method: Method,
        headers: &mut HeaderMap,
    ) -> Result<Caller, Status> {
        for only_of_peers in [FORWARDED_BY, FORWARDED_FOR, FORWARDED_TO, RELAYED] {
            headers.remove(only_of_peers);
        }
        let identity = self.security.authenticate(auth, headers).map_err(|why| {
            let error = why.into();
            self.security.record_refusal(&error, || AuditLine {
                remote: auth.remote,
                method: Some(method.name()),
                ..AuditLine::default()
            });
            refused(error, method)
        })?;
        Ok(self.caller(auth, method, identity))
    }

    /// Identifies a peer, or the client for which it forwards. The handshake has made sure that
    /// a certificate on this port is a node's.
    fn identify_peer(
        &self,
        auth: &ConnectionAuth,
        method: Method,
        headers: &HeaderMap,
    ) -> Result<Caller, Status> {
        if method.permission() == Some(Permission::Peer) {
            let name = auth.chain().map(|chain| chain.leaf().holder_in_words());
            let identity = Identity {
                name: name.unwrap_or_default(),
                ..Identity::default()
            };
            return Ok(self.caller(auth, method, identity.into()));
        }
        let header = |name| headers.get(name)?.to_str().ok();
        let mut identity = Identity::unrestricted(header(FORWARDED_FOR).unwrap_or(LOCAL));
        if headers.contains_key(FORWARDED_PUBLIC) {
            identity.roles = [Role::Public].into();
        }
        identity.hides_player_ids = headers.contains_key(FORWARDED_WITHOUT_IDS);
        let claimed = header(FORWARDED_BY).and_then(|id| id.parse().ok());
        let mut caller = Caller {
            via: auth.node().or(claimed.map(NodeId)),
            ..self.caller(auth, method, identity.into())
        };
        caller.check_sender(|node| claimed == Some(node))?;
        // A removed node's certificate stays valid, so check that the forwarder is a member.
        let partitions = self.context.partitions();
        if let Some(id) = auth.node().filter(|id| !partitions.has_member(*id)) {
            return Err(refused(caller.refuse(ApiError::NotAMember(id)), method));
        }
        // The forwarder has judged the caller's rights, but an unknown caller would have no quota
        // here.
        let name = caller.identity.name.as_str();
        let is_of_node = match method.permission() {
            Some(Permission::Connect) | None => true,
            needed => needed == Some(Permission::Read) && name == GROUPS_READER,
        };
        if !is_of_node && let Err(why) = self.security.policy().find_forwarded(name) {
            return Err(refused(caller.refuse(why.into()), method));
        }
        if header(RELAYED) == Some("true") {
            // A relaying node passes the response on as it is, so the caller's rights apply here.
            let Some(listed) = self
                .security
                .policy()
                .access
                .identities()
                .get(name)
                .cloned()
            else {
                let why = Unauthenticated::UnknownToLeader(name.to_owned());
                return Err(refused(caller.refuse(why.into()), method));
            };
            auth.note_relayed(&listed);
            caller.identity = listed;
        }
        auth.note_forwarding();
        Ok(caller)
    }
}

fn refused(error: ApiError, method: Method) -> Status {
    error.into_status(match method.permission() {
        Some(
            Permission::Connect | Permission::Watch | Permission::Read | Permission::ReadAnswers,
        ) => Operation::Read,
        _ => Operation::Write,
    })
}

impl<S> Layer<S> for AccessLayer {
    type Service = Admitting<S>;

    fn layer(&self, inner: S) -> Admitting<S> {
        Admitting(inner, self.clone())
    }
}

/// A service behind an [`AccessLayer`].
#[derive(Clone)]
pub(crate) struct Admitting<S>(S, AccessLayer);

impl<S, A: Default> Service<Request<Body>> for Admitting<S>
where
    S: Service<Request<Body>, Response = Response<A>>,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<S::Future, Ready<Result<S::Response, S::Error>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        match self.1.admit_request(&mut request) {
            Ok(caller) => {
                request.extensions_mut().insert(caller);
                Either::Left(self.0.call(request))
            }
            Err(status) => Either::Right(ready(Ok(status.into_http()))),
        }
    }
}
