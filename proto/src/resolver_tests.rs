use std::sync::Barrier;
use std::sync::atomic::{AtomicU8, Ordering};

use super::*;

fn name(query: fn(&str) -> io::Result<Vec<SocketAddr>>) -> Name {
    Name {
        host: "node".to_owned(),
        query,
        state: watch::Sender::default(),
    }
}

fn addresses(last_byte: u8) -> Vec<SocketAddr> {
    vec![([127, 0, 0, last_byte], 0).into()]
}

/// Ends a look-up with `result`, and returns the pause after it in milliseconds.
fn finish(name: &Name, result: io::Result<Vec<SocketAddr>>) -> u128 {
    let now = Some(Instant::now());
    name.state.send_modify(|state| state.started = now);
    name.finish(result);
    name.state.borrow().pause.as_millis()
}

#[tokio::test]
async fn a_slow_lookup_outlives_its_attempts_and_delays_only_the_first_connection() {
    static QUERIES: AtomicU8 = AtomicU8::new(0);
    static RESPONSE: Barrier = Barrier::new(2);
    let name = name(|_| {
        let number = QUERIES.fetch_add(1, Ordering::SeqCst) + 1;
        RESPONSE.wait();
        Ok(addresses(number))
    });
    for _ in 0..3 {
        assert_eq!(name.resolve(Duration::ZERO).await, Err(name.unfinished()));
    }
    RESPONSE.wait();
    assert_eq!(name.resolve(LOOKUP_TIMEOUT).await, Ok(addresses(1)));

    name.state.send_modify(|state| state.ended = None);
    assert_eq!(name.resolve(Duration::MAX).await, Ok(addresses(1)));
    RESPONSE.wait();
    let mut states = name.state.subscribe();
    let state = states.wait_for(|state| state.started.is_none()).await;
    assert_eq!(state.expect("it is open").addresses, addresses(2));
    assert_eq!(QUERIES.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn a_failure_names_dns_and_keeps_the_last_good_addresses() {
    let failure = || Err(io::Error::other("no server"));
    let unknown = name(|_| Err(io::Error::other("no server")));
    let error = unknown.resolve(LOOKUP_TIMEOUT).await.expect_err("it fails");
    let message = "the DNS look-up of node has failed: no server";
    assert_eq!(error.to_string(), message);

    let known = name(unknown.query);
    finish(&known, Ok(addresses(1)));
    finish(&known, failure());
    assert_eq!(known.resolve(Duration::ZERO).await, Ok(addresses(1)));
    assert_eq!(known.trouble(), Some(error));
}

#[tokio::test(start_paused = true)]
async fn a_moved_name_yields_its_new_address_unless_lookups_are_slow() {
    for (took, expected) in [(Duration::ZERO, 2), (2 * SLOW, 1)] {
        let name = name(|_| unreachable!("a look-up is in flight"));
        finish(&name, Ok(addresses(1)));
        // A start in the future keeps the real clock out of the wait.
        let started = Some(Instant::now() + LOOKUP_TIMEOUT);
        name.state
            .send_modify(|state| (state.started, state.took) = (started, took));
        let respond = async {
            tokio::time::sleep(RENEWAL_WAIT / 2).await;
            name.finish(Ok(addresses(2)));
        };
        let (found, ()) = tokio::join!(name.resolve(LOOKUP_TIMEOUT), respond);
        assert_eq!(found, Ok(addresses(expected)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_address_is_overtaken_and_a_slow_one_is_awaited() {
    let attempt = |(seconds, accepts): (u64, bool)| async move {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        let refused = io::Error::other("refused");
        accepts.then_some(seconds).ok_or(refused)
    };
    for (attempts, expected) in [
        ([(120, true), (0, true)], Some(0)),
        ([(5, true), (0, false)], Some(5)),
        ([(0, false), (5, false)], None),
    ] {
        let connected = first_success(attempts.into_iter().map(attempt)).await;
        assert_eq!(connected.ok(), expected);
    }
}

#[test]
fn lookups_back_off_until_one_succeeds() {
    let name = name(|_| unreachable!("no look-up is due"));
    let results = [
        None,
        None,
        Some(1),
        Some(1),
        None,
        None,
        None,
        None,
        Some(2),
    ];
    let pauses = results.map(|found| {
        let result = found.map(addresses).ok_or(io::ErrorKind::Other.into());
        finish(&name, result)
    });
    assert_eq!(pauses, [125, 250, 125, 125, 250, 500, 1000, 2000, 125]);
    name.state.send_modify(|state| state.pause = Duration::MAX);
    name.look_up(Duration::ZERO);
    assert_eq!(name.state.borrow().started, None);
}

#[test]
fn ip_addresses_need_no_lookup() {
    let hosts = ["node:1", "node", "127.0.0.1:1", "[::1]:1", "[::1]"].map(host_name);
    assert_eq!(hosts, [Some("node"), Some("node"), None, None, None]);
}
