use futures::FutureExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;

const CLIENT: [u8; 4] = [10, 1, 0, 1];
const NODE: [u8; 4] = [10, 0, 0, 1];

/// Opens a connection over a new network, and returns the network and both ends.
fn connected() -> (Net, Socket, Socket) {
    let net = Net::new(Random::new(1, 1), LinkQuality::default());
    let port = net.listen(SocketAddr::from((NODE, 7650)));
    let mut dial = net.dial(CLIENT.into(), port.address());
    assert!((&mut dial).now_or_never().is_none());
    net.advance(Duration::from_millis(1));
    net.advance(Duration::from_millis(3));
    let near = dial.now_or_never().expect("it is open").expect("no fault");
    let (far, _) = port.accept().now_or_never().expect("it has arrived");
    (net, near, far)
}

fn pair() -> Pair {
    (CLIENT.into(), NODE.into())
}

fn write(socket: &mut Socket, bytes: &[u8]) -> std::io::Result<()> {
    socket
        .write_all(bytes)
        .now_or_never()
        .expect("there is room")
}

/// Reads the bytes that have arrived; `None` if there are none.
fn read(socket: &mut Socket) -> Option<std::io::Result<Vec<u8>>> {
    let mut bytes = vec![0; 16];
    let read = socket.read(&mut bytes).now_or_never()?;
    Some(read.map(|count| {
        bytes.truncate(count);
        bytes
    }))
}

#[test]
fn sent_data_arrives_after_the_sender_loses_the_connection() {
    let (net, mut near, mut far) = connected();
    let held = net.hold_some(&[pair()], 1_000);
    write(&mut near, b"last words").expect("it does not know");
    net.advance(Duration::from_millis(100));
    assert!(read(&mut far).is_none());

    let late = Duration::from_millis(200)..Duration::from_millis(201);
    assert_eq!(net.sever(&held, &late), BTreeSet::from([NODE.into()]));
    assert!(read(&mut near).expect("it is told").is_err());
    assert!(write(&mut near, b"more").is_err());
    drop(near);
    write(&mut far, b"hello?").expect("it does not know");
    assert!(read(&mut far).is_none());

    net.advance(Duration::from_millis(301));
    assert_eq!(
        read(&mut far).expect("it is due").expect("whole"),
        b"last words"
    );
    assert!(read(&mut far).is_none());
    assert_eq!(net.counts().late, 1);
    net.advance(Duration::from_millis(900));
    assert_eq!(read(&mut far).expect("it is told").expect("an end"), b"");
}

#[test]
fn a_held_connection_with_no_data_in_flight_is_reset() {
    let (net, mut near, mut far) = connected();
    let held = net.hold_some(&[pair()], 1_000);
    let late = Duration::from_millis(200)..Duration::from_millis(201);
    assert_eq!(net.sever(&held, &late), BTreeSet::new());
    assert!(read(&mut near).expect("it is told").is_err());
    assert!(read(&mut far).expect("it is told").is_err());
}

#[test]
fn a_link_cut_by_two_faults_stays_cut_until_both_are_lifted() {
    let (net, mut near, mut far) = connected();
    let first = net.impair(&[pair()], &Effect::Cut);
    let second = net.impair(&[pair()], &Effect::Cut);
    write(&mut near, b"x").expect("there is room");
    net.advance(Duration::from_secs(1));
    net.lift(first);
    net.advance(Duration::from_secs(3));
    assert!(read(&mut far).is_none());
    net.lift(second);
    net.advance(Duration::from_secs(5));
    assert_eq!(
        read(&mut far).expect("it is sent again").expect("whole"),
        b"x"
    );
}

#[test]
fn a_blocked_writer_learns_of_its_readers_power_cut() {
    let (net, mut near, far) = connected();
    write(&mut near, &vec![0; state::PIPE_BYTES]).expect("it fits");
    net.advance(Duration::from_secs(1));
    assert!(near.write_all(b"more").now_or_never().is_none());

    net.darken(NODE.into());
    drop(far);
    write(&mut near, b"more").expect("it does not know");
    net.advance(Duration::from_secs(2));
    assert!(read(&mut near).is_none());
    net.light_up(NODE.into());
    net.advance(Duration::from_secs(3));
    assert!(read(&mut near).expect("it is told").is_err());
}

#[test]
fn a_cut_in_one_direction_soon_stalls_the_other() {
    let (net, mut near, mut far) = connected();
    let cut = net.impair(&[pair()], &Effect::Cut);
    write(&mut far, b"early").expect("there is room");
    net.advance(Duration::from_millis(10));
    assert_eq!(read(&mut near).expect("due").expect("whole"), b"early");

    // No acknowledgement has come back, so only the first bytes are sent again.
    net.advance(Duration::from_millis(300));
    write(&mut far, b"late").expect("there is room");
    net.advance(Duration::from_secs(1));
    assert!(read(&mut near).is_none());
    net.lift(cut);
    net.advance(Duration::from_secs(2));
    assert_eq!(read(&mut near).expect("due").expect("whole"), b"late");
}

#[test]
fn a_handshake_needs_both_directions() {
    let (client, node) = pair();
    let net = Net::new(Random::new(1, 1), LinkQuality::default());
    let port = net.listen(SocketAddr::new(node, 7650));
    net.impair(&[(node, client)], &Effect::Cut);
    let mut dial = net.dial(client, port.address());
    assert!((&mut dial).now_or_never().is_none());
    net.advance(Duration::from_secs(1));
    assert!(port.accept().now_or_never().is_none());
}

#[test]
fn a_slow_link_is_shared_and_a_small_message_overtakes_a_large_one() {
    let (net, mut large, mut large_end) = connected();
    let (client, node) = pair();
    let (mut small, mut small_end) = net.0.lock().connect(
        &net,
        SocketAddr::new(client, 1),
        SocketAddr::new(node, 7650),
    );
    let limit = net.impair(&[pair()], &Effect::BitsPerSecond(256_000));
    let run = |millis: Range<u64>| millis.for_each(|at| net.advance(Duration::from_millis(at)));
    let arrived = |socket: &mut Socket| -> usize {
        let reads = std::iter::from_fn(|| read(socket));
        reads.map(|bytes| bytes.expect("whole").len()).sum()
    };

    // The link carries 32,000 bytes a second.
    write(&mut large, &vec![0; 200_000]).expect("there is room");
    run(3..1_003);
    let first = arrived(&mut large_end);
    assert!((30_500..=32_000).contains(&first), "{first}");
    write(&mut small, b"beat").expect("there is room");
    run(1_003..1_053);
    assert_eq!(arrived(&mut small_end), 4);

    write(&mut small, &vec![0; 100_000]).expect("there is room");
    run(1_053..3_053);
    let shares = [arrived(&mut large_end), arrived(&mut small_end)];
    let is_half = |bytes: &usize| (29_000..35_000).contains(bytes);
    assert!(shares.iter().all(is_half), "{shares:?}");

    net.lift(limit);
    run(3_053..3_110);
    assert_eq!(first + shares[0] + arrived(&mut large_end), 200_000);
}
