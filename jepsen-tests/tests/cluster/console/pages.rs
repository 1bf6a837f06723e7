//! The console's pages over plain HTTP. The stages share one cluster, which the last one destroys.

use std::time::Duration;

use futures::future::join_all;
use huntlog_client::{Client, ClientOptions, event, partition_of, proto};
use tokio::time::{Instant, sleep};

use super::{Console, ESCAPED, Site, command};
use crate::support::{Answer, append, clue, created, hunt_in, hunt_of, succeed};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pages_show_the_cluster_until_it_is_gone() {
    let mut site = Site::start().await;
    let console = Console::start(&site.cluster, "root").await;
    only_the_token_admits(&console).await;
    pages_have_their_content(&console).await;
    bad_input_is_explained(&site, &console).await;
    missing_roles_are_named(&site).await;
    paging_finds_every_event_once(&site, &console).await;
    tabs_share_their_reads(&site, &console).await;
    the_shown_command_amends(&console).await;
    recorded_times_follow_new_events(&site, &console).await;
    players_are_found_by_name_and_status(&site, &console).await;
    hints_and_treasures_are_named(&site, &console).await;
    erased_texts_leave_every_page(&site, &console).await;
    outages_are_shown(&mut site, &console).await;
}

#[track_caller]
fn expect(response: &str, status: u16, parts: &[&str]) {
    assert!(
        response.starts_with(&format!("HTTP/1.1 {status} ")),
        "{response}"
    );
    assert!(!response.contains("<img src=x"), "{response}");
    for part in parts {
        assert!(response.contains(part), "no `{part}` in {response}");
    }
}

/// Fetches a page until it has `part`.
async fn wait_for(console: &Console, path: &str, part: &str) -> String {
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        let page = console.get(path).await;
        if page.contains(part) {
            return page;
        }
        assert!(Instant::now() < deadline, "no `{part}` in {page}");
        sleep(Duration::from_millis(50)).await;
    }
}

/// Returns each text between `start` and the next `end`, unescaped.
fn between(page: &str, start: &str, end: &str) -> Vec<String> {
    let parts = page.split(start).skip(1);
    let parts = parts.filter_map(|rest| Some(rest.split_once(end)?.0.to_owned()));
    let entities = [
        ("&quot;", "\""),
        ("&lt;", "<"),
        ("&gt;", ">"),
        ("&amp;", "&"),
    ];
    let unescape = |text| {
        entities
            .iter()
            .fold(text, |it: String, (a, b)| it.replace(a, b))
    };
    parts.map(unescape).collect()
}

/// Returns the players' ids in the order of a page's links to them.
fn players(page: &str) -> Vec<String> {
    between(page, "&amp;player=", "\"")
}

async fn only_the_token_admits(console: &Console) {
    let Console { address, token, .. } = console;
    let (host, known) = (format!("Host: {address}"), console.headers());
    let exchange = format!("GET /hunt?hunt=cove&token={token} HTTP/1.1\r\n{host}");
    let cookie = format!("={token}; Path=/; HttpOnly; SameSite=Lax");
    let redirect = "location: /hunt?hunt=cove\r\n";
    expect(&console.send(&exchange).await, 303, &[&cookie, redirect]);

    let framed = "Sec-Fetch-Site: same-site\r\nSec-Fetch-Dest: iframe";
    for (request, headers, status) in [
        ("GET /hunts", host.clone(), 401),
        ("GET /hunts?token=0", host, 401),
        ("GET /hunts", known.replace(token, "0"), 401),
        ("GET /hunts", known.replace("127.0.0.1", "example.org"), 421),
        ("GET /hunts", format!("{known}\r\n{framed}"), 403),
        ("POST /hunts", known, 405),
    ] {
        let response = console
            .send(&format!("{request} HTTP/1.1\r\n{headers}"))
            .await;
        expect(
            &response,
            status,
            &["content-security-policy: default-src 'none';"],
        );
        assert!(
            !response.contains("cove") && !response.contains(token),
            "{response}"
        );
    }
}

async fn pages_have_their_content(console: &Console) {
    let parked = wait_for(console, "/group?group=badges", "&lt;b&gt;out of ink").await;
    let replay = format!(
        "parked replay badges --partition {}",
        partition_of("cove", 2)
    );
    expect(&parked, 200, &["printer", "<bdi>bob</bdi>", &replay]);
    let cluster = wait_for(console, "/", "1 more failure").await;
    expect(&cluster, 200, &["Node 3", "GB free", "data-leader"]);
    let finding = wait_for(console, "/", "badges: 1 parked").await;
    expect(&finding, 200, &["<code><bdi>huntctl group parked list<"]);
    let replayed = wait_for(console, "/hunt?hunt=cove&clock=occurred", "id=\"slider\"").await;
    expect(
        &replayed,
        200,
        &[
            "data-first-ms=\"60000\" data-last-ms=\"120000\"",
            "Ranks over time",
        ],
    );
    for (path, parts) in [
        ("/hunts", &["/hunt?hunt=cove", ESCAPED, "running"][..]),
        ("/hunt?hunt=cove", &[ESCAPED, "2 players, 7 events"]),
        ("/player?hunt=cove&player=bob", &[ESCAPED, "1 of 1"]),
        ("/player?hunt=cove&player=bob&at=rev:6", &["0 of 1"]),
        ("/player?hunt=cove&player=bob&at=+rev:6+", &["0 of 1"]),
        ("/events?player=ann", &[ESCAPED, "answer_wrong"]),
        ("/groups", &["/group?group=badges", ">parked events<"]),
        ("/console.js", &["text/javascript"]),
    ] {
        expect(&console.get(path).await, 200, parts);
    }
    for (moment, order) in [
        ("", ["bob", "ann"]),
        ("&at=rev:6", ["ann", "bob"]),
        ("&clock=occurred&at=1970-01-01T00:01:59Z", ["ann", "bob"]),
        ("&clock=occurred&at=%2B1m", ["bob", "ann"]),
    ] {
        let page = console.get(&format!("/hunt?hunt=cove{moment}")).await;
        assert_eq!(players(&page), order, "{page}");
    }
}

async fn recorded_times_follow_new_events(site: &Site, console: &Console) {
    let at = |seconds, event| proto::Event {
        occurred_at: Some(prost_types::Timestamp { seconds, nanos: 0 }),
        ..event
    };
    let attempt = |player, answer| event::clue_attempted("reef", player, "c", answer);
    let definition = hunt_of([clue("c", "a", 1)]);
    let mut first = vec![
        event::hunt_created("reef", definition),
        event::hunt_started("reef"),
    ];
    first.extend(["ann", "bob"].map(|id| event::player_registered("reef", id, "")));
    first.push(at(60, attempt("ann", "wrong")));
    append(&site.client, first).await;
    let path = "/hunt?hunt=reef&clock=occurred&at=1970-01-01T00:0";
    assert_eq!(
        players(&console.get(&format!("{path}1:00Z")).await),
        ["ann", "bob"]
    );
    append(
        &site.client,
        vec![at(120, attempt("bob", "a")), at(240, attempt("ann", "a"))],
    )
    .await;
    assert_eq!(
        players(&console.get(&format!("{path}3:00Z")).await),
        ["bob", "ann"]
    );
}

async fn players_are_found_by_name_and_status(site: &Site, console: &Console) {
    let pirates = "🏴\u{200d}☠\u{fe0f} Équipe";
    let register = |id: &str, name: &str| event::player_registered("quay", id, name);
    let events = vec![
        event::hunt_created("quay", hunt_of([clue("c", "a", 1)])),
        event::hunt_started("quay"),
        register("a", pirates),
        register("b", "علی\u{200c}رضا\u{202e}"),
        register("z", "Equipe Z"),
        event::player_visibility_changed("quay", "a", true),
        event::player_disqualified("quay", "b", "cheating"),
    ];
    append(&site.client, events).await;
    for (search, ids, part) in [
        ("name=EQUIPE", &["a", "z"][..], pirates),
        ("name=equipe&status=hidden", &["a"], "active, hidden"),
        ("status=disqualified", &["b"], "علی\u{200c}رضا\\u202e"),
        ("name=nobody", &[], "No player matches"),
    ] {
        let page = console.get(&format!("/players?hunt=quay&{search}")).await;
        expect(&page, 200, &[part]);
        assert_eq!(players(&page), ids, "{search}");
        assert!(!page.contains("This search covers"), "{page}");
    }

    // These come between `b` and `z`, and put `z` beyond the bound of one search.
    for thousand in 0..5 {
        let crowd = (0..1_000).map(|it| register(&format!("m{thousand}-{it}"), ""));
        append(&site.client, crowd.collect()).await;
    }
    let first = console.get("/players?hunt=quay&name=equipe").await;
    expect(&first, 200, &["covers 5,000 of 5,003 players"]);
    assert_eq!(players(&first), ["a"]);
    let next = between(&first, "ids. <a href=\"", "\"").remove(0);
    assert_eq!(players(&console.get(&next).await), ["z"]);
}

async fn hints_and_treasures_are_named(site: &Site, console: &Console) {
    let hint = |id: &str| proto::Hint {
        id: id.to_owned(),
        cost: 0,
    };
    let treasure = |id: &str, title: &str| proto::Treasure {
        id: id.to_owned(),
        title: title.to_owned(),
        limit: 1,
        ..Default::default()
    };
    let mut definition = hunt_of([clue("c", "a", 1)]);
    definition.clues[0].hints = vec![hint("nudge"), hint("giveaway")];
    definition.treasures = vec![treasure("cup", "The cup"), treasure("map", "The map")];
    let events = vec![
        event::hunt_created("isle", definition),
        event::hunt_started("isle"),
        event::player_registered("isle", "ann", ""),
        event::hint_taken("isle", "ann", "c", "nudge"),
        event::treasure_claimed("isle", "ann", "cup"),
    ];
    append(&site.client, events).await;
    let page = console.get("/player?hunt=isle&player=ann").await;
    expect(&page, 200, &["nudge", "The cup"]);
    assert!(!page.contains("giveaway") && !page.contains("The map"));
}

async fn bad_input_is_explained(site: &Site, console: &Console) {
    for (path, status, part) in [
        ("/nothing", 404, "no such page"),
        ("/whatif?hunt=cove&clue=steps&answer=a%00b", 400, "NUL"),
        ("/hunt", 400, "`hunt` is missing"),
        ("/hunt?hunt=%3Cimg+src=x", 404, "&lt;img src=x"),
        ("/hunt?hunt=cove&time=1", 400, "no parameter `time`"),
        ("/hunt?hunt=cove&hunt=bay", 400, "given twice"),
        ("/hunt?hunt=cove&at=noon", 400, "rev:N"),
        ("/hunt?hunt=cove&at=rev:99", 422, "OUT_OF_RANGE"),
        ("/hunt?hunt=cove&skip=4294967295", 200, "No player"),
        ("/whatif?hunt=cove&clue=bell&answer=a", 400, "bell"),
        ("/players?hunt=cove&status=rude", 400, "is one of"),
        ("/players?hunt=none", 404, "none"),
        ("/events?kind=party", 400, "not a kind of event"),
        ("/events?before=0:1", 400, "lacks partition 1"),
        ("/group?group=none", 404, "none"),
        ("/group?group=badges&partition=2", 400, "no partition 2"),
        (&format!("/hunt?hunt={}", "x".repeat(20_000)), 414, "longer"),
    ] {
        expect(&console.get(path).await, status, &[part]);
    }
    let port = console.address.rsplit(':').next().expect("a port");
    let mut second = command(&site.cluster, "root", &format!("console --port {port}"));
    Answer::of(&mut second).await.failed(2, "another --port");
}

async fn missing_roles_are_named(site: &Site) {
    let console = Console::start(&site.cluster, "fan").await;
    expect(
        &console.get("/").await,
        200,
        &["data-leader", "role `operator`"],
    );
    expect(&console.get("/groups").await, 403, &["role `operator`"]);
    expect(&console.get("/events").await, 403, &["role `reader`"]);
    let hunt = wait_for(&console, "/hunt?hunt=cove", "role `reader`").await;
    assert_eq!(players(&hunt), ["%232", "%231"]);

    // An operator who may not read events still sees that they are parked.
    let console = Console::start(&site.cluster, "keeper").await;
    let parked = wait_for(&console, "/group?group=badges", "&lt;b&gt;out of ink").await;
    assert!(!parked.contains("<bdi>bob</bdi>"), "{parked}");
}

async fn paging_finds_every_event_once(site: &Site, console: &Console) {
    // Each partition gets a dense run of matches, some of them large, and then a long gap.
    let other = hunt_in("bay", 1 - partition_of("cove", 2), 2);
    append(&site.client, vec![created(&other)]).await;
    for (hunt, numbers) in [("cove", 0..260), (other.as_str(), 260..300)] {
        let note = |number: usize| {
            let payload = "x".repeat(if number % 100 == 7 { 300_000 } else { 1 });
            event::custom(hunt, "ann", &format!("note-{number}."), payload)
        };
        let gap = (0..600).map(|_| event::custom(hunt, "bob", "gap", ""));
        append(&site.client, numbers.map(note).chain(gap).collect()).await;
    }

    let (mut path, mut notes) = ("/events?player=ann&kind=custom".to_owned(), Vec::new());
    // The node that tells the ends of the logs can be a moment behind.
    let mut page = wait_for(console, &path, "note-299.").await;
    loop {
        assert!(page.len() < 100_000, "{path}: {} bytes", page.len());
        notes.extend(between(&page, "note-", "."));
        let Some((before_link, _)) = page.split_once("\">Older") else {
            break;
        };
        let (_, older) = before_link.rsplit_once("href=\"").expect("a link");
        path = older.replace("&amp;", "&");
        page = console.get(&path).await;
    }
    assert_eq!(
        notes,
        Vec::from_iter((0..300).rev().map(|it| it.to_string()))
    );
    let page = console
        .get("/events?custom_type=note-12.&until_time=2999-01-01T00:00Z")
        .await;
    assert_eq!(between(&page, "<bdi>note-", "."), ["12"]);
    expect(
        &console.get("/events?until_time=2020-01-01T00:00Z").await,
        200,
        &["No event matches."],
    );
    expect(&console.get("/events?player=bob").await, 200, &["Sampled"]);
}

async fn scoreboards_served(site: &Site) -> f64 {
    let mut served = 0.0;
    for address in site.cluster.endpoints() {
        let options = ClientOptions {
            tls: site.cluster.secrets().map(|it| it.tls(Some("root"))),
            follow_leader: false,
            ..ClientOptions::default()
        };
        let node = Client::connect([address], options).expect("an address");
        for line in node.diagnostics().await.expect("an answer").metrics.lines() {
            if line.starts_with("huntlog_rpc_total") && line.contains("GetScoreboard\"") {
                let count = line
                    .rsplit(' ')
                    .next()
                    .and_then(|it| it.parse::<f64>().ok());
                served += count.expect(line);
            }
        }
    }
    served
}

/// Twenty tabs, on four views, ask for updates as fast as they are answered.
async fn tabs_share_their_reads(site: &Site, console: &Console) {
    let (before, began) = (scoreboards_served(site).await, Instant::now());
    let tab = async |number: u32| {
        let (skip, headers) = (number % 4, console.headers());
        let update =
            format!("GET /hunt?hunt=cove&skip={skip} HTTP/1.1\r\n{headers}\r\nX-Live-Update: 1");
        for _ in 0..3 {
            expect(&console.send(&update).await, 200, &["Scoreboard"]);
        }
    };
    join_all((0..20).map(tab)).await;
    let (seconds, served) = (
        began.elapsed().as_secs_f64(),
        scoreboards_served(site).await - before,
    );
    // Two tabs would each read once a second. A slow machine only raises this bound.
    assert!(
        (4.0..=1.5 + 2.0 * seconds).contains(&served),
        "{served} in {seconds} s"
    );
}

async fn the_shown_command_amends(console: &Console) {
    let answer = "%22%3E%3Cimg+src%3Dx+onerror%3Dalert(1)%3E";
    let page = console
        .get(&format!("/whatif?hunt=cove&clue=steps&answer={answer}"))
        .await;
    expect(&page, 200, &["▲ 1", "wrong → solved", ESCAPED]);
    assert_eq!(players(&page), ["ann", "bob"]);

    let line = between(&page, "class=\"command\"><code>", "</code>").remove(0);
    let huntctl = huntlog_jepsen::binary("huntctl").expect("huntctl is built");
    let mut shell = tokio::process::Command::new("bash");
    let script = format!("huntctl() {{ \"$0\" \"$@\"; }}; {line} --yes");
    shell
        .env_remove("HUNTLOG_CONTEXT")
        .args(["-c", &script])
        .arg(huntctl);
    succeed(shell).await;
    let ann = wait_for(console, "/player?hunt=cove&player=ann", "1 of 1").await;
    expect(&ann, 200, &["<dt>Rank</dt><dd>1</dd>"]);
}

async fn erased_texts_leave_every_page(site: &Site, console: &Console) {
    use proto::event::Kind;
    let registered = event::player_registered("dune", "cy", "Marker");
    let events = vec![created("dune"), event::hunt_started("dune"), registered];
    append(&site.client, events).await;
    // The chart needs a span of time.
    sleep(Duration::from_millis(5)).await;
    let solve = event::clue_attempted("dune", "cy", "bollard", "seven");
    append(&site.client, vec![solve]).await;
    let page = wait_for(console, "/hunt?hunt=dune", "Ranks over time").await;
    expect(&page, 200, &["Marker"]);

    let erased = event::of_kind("dune", "cy", Kind::PlayerErased(proto::PlayerErased {}));
    append(&site.client, vec![erased]).await;
    // No tab has read these views, but the first one's chart comes from the cached past.
    for (path, part) in [
        ("/hunt?hunt=dune&skip=0", "Ranks over time"),
        ("/player?hunt=dune&player=cy", "1 of 1"),
        ("/events?hunt=dune", "player_registered"),
    ] {
        let page = console.get(path).await;
        expect(&page, 200, &[part]);
        assert!(!page.contains("Marker"), "{page}");
    }

    let deleted = event::of_kind("dune", "", Kind::HuntDeleted(proto::HuntDeleted {}));
    append(&site.client, vec![event::hunt_finished("dune"), deleted]).await;
    expect(&console.get("/hunt?hunt=dune&clues=0").await, 404, &[]);
}

async fn outages_are_shown(site: &mut Site, console: &Console) {
    let leader = site.cluster.leader().await.expect("a leader");
    site.cluster.node(leader).kill().await.expect("killed");
    let page = wait_for(console, "/", "does not respond</span>").await;
    expect(
        &page,
        200,
        &[&format!("down\" data-node=\"{leader}\""), "2 of 3"],
    );

    site.cluster
        .node(leader % 3 + 1)
        .kill()
        .await
        .expect("killed");
    expect(&wait_for(console, "/", "No quorum").await, 200, &["1 of 3"]);
    // No tab has read this view before, so it comes from the last node.
    let path = "/hunt?hunt=cove&clues=0";
    let page = console.get(path).await;
    expect(&page, 200, &["No quorum"]);
    assert_eq!(players(&page).len(), 2);

    site.cluster
        .node((leader + 1) % 3 + 1)
        .kill()
        .await
        .expect("killed");
    expect(
        &wait_for(console, "/", "No node responds").await,
        200,
        &["0 of 3"],
    );
    let page = console.get(path).await;
    expect(&page, 200, &["No node responds"]);
    assert_eq!(players(&page).len(), 2, "the last data stays");
}
