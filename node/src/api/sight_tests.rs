//! Kept views, indexes and page boundaries show nothing that a caller may not see.

use v1::event::Kind;

use super::*;
use crate::routing::{FORWARDED_PUBLIC, add_header};

const SECRET: &str = "windmill";

fn registered(player: &str) -> v1::Event {
    let registered = v1::PlayerRegistered {
        display_name: SECRET.to_owned(),
        ..Default::default()
    };
    event("h", player, Kind::PlayerRegistered(registered))
}

fn guessed(player: &str, answer: &str) -> v1::Event {
    let attempted = v1::ClueAttempted {
        clue: "c".to_owned(),
        answer: answer.to_owned(),
    };
    event("h", player, Kind::ClueAttempted(attempted))
}

fn erased(player: &str) -> v1::Event {
    event("h", player, Kind::PlayerErased(Default::default()))
}

fn only(player: &str) -> Option<v1::Filter> {
    Some(v1::Filter {
        players: vec![player.to_owned()],
        ..Default::default()
    })
}

/// Starts a hunt with the players ada and bo. Also returns a function that appends a batch.
async fn started(cluster: &Cluster) -> impl AsyncFnMut(Vec<v1::Event>) {
    let (epoch, mut sequence) = (cluster.with_hunt().await, 1);
    let mut append = async move |events| {
        sequence += 1;
        let response = cluster.append(batch(epoch, sequence, events)).await;
        assert!(response.expect("applied").outcomes.iter().all(is_accepted));
    };
    let start = event("h", "", Kind::HuntStarted(Default::default()));
    append(vec![start, registered("ada"), registered("bo")]).await;
    append
}

/// Returns the revision and the row of a scoreboard page.
async fn one_row(
    cluster: &Cluster,
    skip: u64,
    revision: u64,
    public_view: bool,
) -> (u64, v1::ScoreboardRow) {
    let request = v1::GetScoreboardRequest {
        hunt: "h".to_owned(),
        page_size: 1,
        skip,
        public_view,
        view_revision: Some(revision),
        ..Default::default()
    };
    let page = cluster
        .hunts()
        .get_scoreboard(request)
        .await
        .expect("served")
        .into_inner();
    (
        page.as_of.expect("set").revision,
        page.rows.first().cloned().unwrap_or_default(),
    )
}

#[tokio::test]
async fn a_kept_view_has_the_old_ranks_with_the_present_names_until_it_expires() {
    let cluster = Cluster::of(Nodes::start(1).await);
    let mut append = started(&cluster).await;
    let page = |skip, revision, public_view| one_row(&cluster, skip, revision, public_view);
    let (first, top) = page(0, 0, false).await;
    append(vec![guessed("bo", "x"), erased("bo")]).await;
    for number in 0..2 * limits::KEPT_VIEWS_MAX {
        append(vec![registered(&number.to_string())]).await;
        assert!(
            page(0, first, true).await.0 > first,
            "it is not the public's view"
        );
    }
    let (revision, next) = page(1, first, false).await;
    assert_eq!(
        (revision, &*top.player, &*next.player),
        (first, "ada", "bo")
    );
    assert_ne!(next.display_name, SECRET);

    tokio::time::pause();
    tokio::time::sleep(limits::KEPT_VIEW_UNUSED_MAX).await;
    tokio::time::resume();
    assert!(page(1, first, false).await.0 > first);

    // A frozen public view loses a disqualified player at once.
    append(vec![event(
        "h",
        "",
        Kind::ScoreboardFrozen(Default::default()),
    )])
    .await;
    let (frozen, top) = page(0, 0, true).await;
    let (_, top_with_id) = page(0, 0, false).await;
    append(vec![event(
        "h",
        &top_with_id.player,
        Kind::PlayerDisqualified(Default::default()),
    )])
    .await;
    assert_ne!(page(0, frozen, true).await.1.player, top.player);
}

#[tokio::test]
async fn a_view_is_kept_for_an_export_after_another_one_has_ended() {
    let cluster = Cluster::of(Nodes::start(1).await);
    let mut append = started(&cluster).await;
    let page = async |skip, revision| one_row(&cluster, skip, revision, false).await.0;
    let shared = page(0, 0).await;
    assert_eq!((page(0, 0).await, page(1, shared).await), (shared, shared));
    for number in 0..2 * limits::KEPT_VIEWS_MAX {
        append(vec![registered(&number.to_string())]).await;
        one_row(&cluster, 0, 0, true).await;
    }
    assert_eq!(page(1, shared).await, shared);
}

#[tokio::test]
async fn an_erasure_blanks_events_that_are_indexed_or_live() {
    let cluster = Cluster::of(Nodes::start(1).await);
    let mut append = started(&cluster).await;
    append(vec![guessed("bo", SECRET)]).await;
    let read = async || {
        let request = v1::ReadRequest {
            filter: only("bo"),
            ..from_offset(0)
        };
        format!("{:?}", cluster.read(request).await.expect("served"))
    };
    assert!(read().await.contains(SECRET));
    let request = v1::SubscribeRequest {
        filter: only("bo"),
        ..subscription(v1::subscribe_request::Start::FromEnd(()))
    };
    let mut live = cluster
        .events()
        .subscribe(request)
        .await
        .expect("opened")
        .into_inner();
    let mut page = live.message().await.expect("open").expect("progress");

    append(vec![guessed("bo", SECRET), erased("bo")]).await;
    while page.events.is_empty() {
        page = live.message().await.expect("open").expect("a page");
    }
    for text in [read().await, format!("{page:?}")] {
        assert!(
            text.contains("ClueAttempted") && !text.contains(SECRET),
            "{text}"
        );
    }
}

#[tokio::test]
async fn a_public_page_does_not_end_among_hidden_events() {
    let cluster = Cluster::of(Nodes::start(1).await);
    let mut append = started(&cluster).await;
    append(vec![custom("h", "bo", limits::SHORT_STEP_BYTES_MAX)]).await;
    let request = v1::ReadRequest {
        filter: only("bo"),
        ..from_offset(0)
    };
    let mut request = tonic::Request::new(request);
    add_header(request.metadata_mut(), FORWARDED_PUBLIC, "true");
    let mut pages = cluster
        .events()
        .read(request)
        .await
        .expect("served")
        .into_inner();
    let page = pages.message().await.expect("open").expect("a page");
    assert_eq!((page.events.len(), page.next_offset), (1, page.end_offset));
}

#[tokio::test]
async fn the_public_gets_only_the_types_that_it_names() {
    use v1::EventType::{ClueAttempted, Custom};
    let cluster = Cluster::of(Nodes::start(1).await);
    let mut append = started(&cluster).await;
    let credit = v1::ClueCredited {
        clue: "c".to_owned(),
        ..Default::default()
    };
    append(vec![
        custom("h", "bo", 1),
        guessed("bo", "wrong"),
        guessed("bo", "x"),
        event("h", "ada", Kind::ClueCredited(credit)),
    ])
    .await;
    let first = cluster.partition.replica().tail().mark().end_offset - 4;
    for (kind, expected) in [
        (None, vec![2, 3]),
        (Some(ClueAttempted), vec![2]),
        (Some(Custom), vec![]),
    ] {
        let filter = v1::Filter {
            types: kind.into_iter().map(Into::into).collect(),
            ..Default::default()
        };
        let mut request = tonic::Request::new(v1::ReadRequest {
            filter: Some(filter),
            ..from_offset(first)
        });
        add_header(request.metadata_mut(), FORWARDED_PUBLIC, "true");
        let mut pages = cluster
            .events()
            .read(request)
            .await
            .expect("served")
            .into_inner();
        let mut found = Vec::new();
        while let Some(page) = pages.message().await.expect("open") {
            found.extend(page.events.iter().map(|event| event.offset - first));
        }
        assert_eq!(found, expected, "{kind:?}");
    }
}

#[tokio::test]
async fn finished_lists_make_room_before_public_ones() {
    let cluster = Cluster::of(Nodes::start(1).await);
    let mut append = started(&cluster).await;
    let page =
        async |skip, revision, public_view| one_row(&cluster, skip, revision, public_view).await.0;
    let public = page(0, 0, true).await;
    for _ in 0..limits::KEPT_VIEWS_MAX {
        append(vec![guessed("bo", "wrong")]).await;
        page(1, page(0, 0, false).await, false).await;
    }
    assert_eq!(page(1, public, true).await, public);
}
