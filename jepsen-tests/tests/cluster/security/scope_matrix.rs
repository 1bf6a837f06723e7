//! Every RPC and HTTP route, by an identity with every role and limited scopes. The expectations are
//! written by hand, and both the nodes and `huntctl access check` have to meet them.

use huntlog_proto::v1;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::callers::{Callers, call_method, positions, running_hunt};
use super::matrix::{TABLE, probe_method};
use super::routes::{ROUTES, call_route, curl_as};
use crate::support::{huntctl, until};

const SCOPED: (&str, &str) = (
    "scoped",
    "roles = ['producer', 'reader', 'operator', 'admin', 'backup']\nanswers = true\nlifecycle = true\n\
     hunts = ['own']\nsessions = ['own', 'group/own/*', 'group/foreign/own', 'group/all/own']",
);

/// Returns whether `hunts` and whether `sessions` limit a method; `None` if they rule it out.
fn limits_of(method: &str) -> Option<(bool, bool)> {
    Some(match method {
        "ListAuditLines" | "ListLogLines" | "ReadLog" | "RecordBackup" => return None,
        "Amend" | "Append" | "AppendStream" | "Work" => (true, true),
        "OpenSession" | "ListSessions" => (false, true),
        "Read"
        | "ReadAll"
        | "Subscribe"
        | "SubscribeAll"
        | "GetHunt"
        | "GetScoreboard"
        | "ListHunts"
        | "GetPlayer"
        | "ListPlayers"
        | "GetScoreboardHistory"
        | "WhatIf"
        | "LocateHunt"
        | "CreateGroup"
        | "UpdateGroup"
        | "DeleteGroup"
        | "ControlGroup"
        | "GetGroup"
        | "ListGroups"
        | "ListKeys"
        | "ListParked" => (true, false),
        "WatchCluster" | "GetStatus" | "ListMembers" | "TransferLeader" | "TakeSnapshot"
        | "DrainNode" | "ReloadNode" | "InitCluster" | "AddMember" | "PromoteMember"
        | "RemoveMember" | "CancelRemoval" | "FinalizeUpgrade" | "AcceptTime" | "SetPlacement"
        | "GetPlacement" | "AddPool" | "GetDiagnostics" | "DescribeHost" => (false, false),
        _ => panic!("{method} has no row"),
    })
}

/// Returns the policy of the group `name`, which delivers the hunt of that name, or `all` hunts.
fn policy(name: &str) -> Option<v1::GroupPolicy> {
    Some(v1::GroupPolicy {
        filter: Some(v1::Filter {
            hunts: Vec::from_iter((name != "all").then(|| name.to_owned())),
            ..Default::default()
        }),
        ..Default::default()
    })
}

/// Calls `method` about the hunt or group `name`, and `session`. Returns whether that is allowed,
/// or for a list, whether it has them.
async fn is_allowed(
    callers: &Callers,
    channel: &Channel,
    method: &str,
    name: &str,
    session: &str,
) -> bool {
    macro_rules! call {
        ($request:ident { $($field:ident: $value:expr),* }) => {
            call_method(channel, method, &[], v1::$request { $($field: $value.into(),)* ..Default::default() }).await
        };
    }
    let client = callers.client(callers.follower, SCOPED.0);
    let filter = policy(name).and_then(|it| it.filter);
    let batch = v1::Batch {
        session: session.into(),
        events: positions(name, 1),
        ..Default::default()
    };
    let attach = v1::Attach {
        group: name.into(),
        worker: session.into(),
        nonce: "12345678".into(),
        credit: 1,
        ..Default::default()
    };
    let answer: Result<(), Status> = match method.rsplit('/').next().expect("a name") {
        "Append" => call!(AppendRequest { batch: batch }),
        "AppendStream" => {
            let request = v1::AppendRequest {
                partition: 0,
                batch: Some(batch),
            };
            let mut events = callers.events(callers.follower, SCOPED.0).await;
            let answers = events.append_stream(futures::stream::iter([request])).await;
            let answer = answers.expect("opened").into_inner().message().await;
            return !format!("{answer:?}").contains("FORBIDDEN");
        }
        "ListHunts" => {
            return format!("{:?}", client.hunts(Default::default()).await).contains(name);
        }
        "ListGroups" => {
            return format!("{:?}", client.list_groups(Default::default()).await)
                .contains(&format!("{name:?}"));
        }
        "ListSessions" => {
            return format!("{:?}", client.sessions(Default::default()).await).contains(session);
        }
        "OpenSession" => call!(OpenSessionRequest { session: session }),
        "ReadAll" => call!(ReadAllRequest { filter: filter }),
        "SubscribeAll" => call!(SubscribeAllRequest { filter: filter }),
        "Read" => call!(ReadRequest {
            filter: filter,
            passed_freezes: Vec::new()
        }),
        "Subscribe" => call!(SubscribeRequest {
            filter: filter,
            start: v1::subscribe_request::Start::FromOffset(0),
            passed_freezes: Vec::new()
        }),
        "GetHunt" => call!(GetHuntRequest { hunt: name }),
        "GetScoreboard" => call!(GetScoreboardRequest { hunt: name }),
        "GetPlayer" => call!(GetPlayerRequest {
            hunt: name,
            player: "ann"
        }),
        "GetScoreboardHistory" => call!(GetScoreboardHistoryRequest { hunt: name }),
        "ListPlayers" => call!(ListPlayersRequest { hunt: name }),
        "Amend" => call!(AmendRequest {
            what_if: v1::WhatIfRequest {
                hunt: name.into(),
                ..Default::default()
            },
            session: session
        }),
        "WhatIf" => call!(WhatIfRequest { hunt: name }),
        "LocateHunt" => {
            call_method(
                channel,
                method,
                &[],
                v1::LocateHuntRequest { hunt: name.into() },
            )
            .await
        }
        "CreateGroup" => call!(CreateGroupRequest {
            group: "new",
            policy: policy(name)
        }),
        "UpdateGroup" => call!(UpdateGroupRequest {
            group: name,
            policy: policy("own")
        }),
        "DeleteGroup" => call!(DeleteGroupRequest { group: name }),
        "ControlGroup" => call!(ControlGroupRequest {
            group: name,
            action: v1::control_group_request::Action::Resume(())
        }),
        "GetGroup" => call!(GetGroupRequest { group: name }),
        "ListKeys" => call!(ListKeysRequest { group: name }),
        "ListParked" => call!(ListParkedRequest { group: name }),
        "Work" => call!(WorkRequest {
            attach: attach,
            alive: 1_u64
        }),
        _ => probe_method(channel, method, &[], 0, None).await,
    };
    answer
        .err()
        .is_none_or(|status| status.code() != Code::PermissionDenied)
}

/// Checks `hunts` in every route. The scope `sessions` limits none, since they append with keys.
async fn check_routes(callers: &Callers, channel: &Channel) {
    for (route, rpc) in ROUTES {
        let names_hunt = route.contains("{hunt}") || route.starts_with("POST");
        let is_exempt = rpc.ends_with("ListHunts") || rpc.starts_with("grpc.");
        assert!(names_hunt || is_exempt, "{route} is not checked");
        for (hunt, status) in [
            ("own", 200),
            ("foreign", if names_hunt { 403 } else { 200 }),
        ] {
            let found = call_route(channel, route, hunt, &[]).await;
            assert_eq!(found, Some(status), "{route}, {hunt}");
        }
    }
    // A request that names no hunt gets those in scope.
    let curl = curl_as(callers, callers.follower, SCOPED.0);
    for path in ["/v1/hunts", "/v1/events"] {
        let listed = curl.get(path).await.ok().to_string();
        assert!(listed.contains("\"own\""), "{listed}");
        assert!(!listed.contains("foreign"), "{listed}");
    }
}

#[tokio::test]
async fn scopes_hold_in_every_rpc_as_access_check_says() {
    let callers = Callers::start(2, &[SCOPED]).await;
    callers
        .append_events(["own", "foreign"].map(running_hunt).concat())
        .await;
    let root = callers.client(callers.leader, "root");
    for session in ["own", "other"] {
        root.session(session).await.expect("opened");
    }
    // A follower forwards with every right, so it has to decide itself.
    let channel = callers.channel(callers.follower, SCOPED.0).await;
    check_routes(&callers, &channel).await;
    let file = callers.spec(1).dir.join("access.toml");
    let mut faults = Vec::new();
    for (method, ..) in TABLE.iter().filter(|row| row.0.starts_with("huntlog.v1.")) {
        for group in ["own", "foreign", "all"] {
            let request = v1::CreateGroupRequest {
                group: group.into(),
                policy: policy(group),
                ..Default::default()
            };
            root.create_group(request).await.expect("created");
        }
        let limits = limits_of(method.rsplit('/').next().expect("a name"));
        let mut cases = vec![("foreign", "own"), ("own", "other"), ("own", "own")];
        cases.extend(method.contains("GroupService").then_some(("all", "own")));
        for (name, session) in cases {
            let is_work = method.ends_with("Work");
            // The worker of another session belongs to a group for which `sessions` has no pattern.
            let (name, session) = if is_work && session == "other" {
                ("new", "own")
            } else {
                (name, session)
            };
            let expected = limits.is_some_and(|(hunts, sessions)| {
                (!hunts || name == "own") && (!sessions || session == "own")
            });
            let named = if is_work {
                format!("group/{name}/{session}")
            } else {
                session.to_owned()
            };
            let mut check = huntctl(&callers.cluster.endpoints());
            check
                .args(["access", "check", "--as", SCOPED.0, "--method", method])
                .arg(&file);
            check.args([
                "--hunt",
                &name.replace("all", "*").replace("new", "own"),
                "--session",
                &named,
            ]);
            let explained = check
                .output()
                .await
                .expect("huntctl starts")
                .status
                .success();
            let enforced = is_allowed(&callers, &channel, method, name, session).await;
            if (explained, enforced) != (expected, expected) {
                faults.push(format!(
                    "{method}, {name}, {session}: explained {explained}, enforced {enforced}"
                ));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));

    let names_group = async |identity| {
        let diagnostics = callers.client(callers.leader, identity).diagnostics().await;
        diagnostics.expect("answered").metrics.contains("foreign")
    };
    let is_exposed = async || names_group("root").await.then_some(());
    until(&callers.cluster, "the group's metrics", is_exposed).await;
    assert!(!names_group(SCOPED.0).await);
}
