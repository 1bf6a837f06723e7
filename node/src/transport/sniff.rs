//! The start of a connection. Its first bytes distinguish TLS from plaintext, so both can share a
//! port. Clients that use the wrong protocol get an error, and are disconnected to free their
//! slots.
//!
//! The TLS handshakes of the client port have a thread of their own (I45). Those of another port
//! run in one task. Either way, a flood of them takes at most one core.

use std::io;
use std::sync::Arc;

use futures::stream::{self, FuturesUnordered};
use futures::{FutureExt as _, Stream, StreamExt as _};
use huntlog_tls::Refused;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{Instant, timeout_at};

use super::accept::{Acceptor, Connection};
use super::handshake::accept_tls;
use crate::auth::Security;
use crate::limits;
use crate::platform::Port;

/// The client connection preface of HTTP/2 (RFC 9113, section 3.4).
const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The length of the preface plus the header of the SETTINGS frame that follows it.
const BEGINNING_BYTES: usize = PREFACE.len() + 9;
/// The first bytes of a TLS handshake record, whatever the version.
const TLS_HANDSHAKE: [u8; 2] = [0x16, 0x03];
/// TLS's fatal alert "protocol_version" (RFC 8446, section 6).
const TLS_ALERT: [u8; 7] = [0x15, 0x03, 0x01, 0x00, 0x02, 0x02, 0x46];
const HTTP1_METHODS: [&[u8]; 10] = [
    b"GET ",
    b"POST ",
    b"HEAD ",
    b"PUT ",
    b"DELETE ",
    b"OPTIONS ",
    b"PATCH ",
    b"CONNECT ",
    b"TRACE ",
    b"QUERY ",
];
const NOT_HTTP1: &str = "This port is for other nodes. The API is on the client port, and metrics and probes are on the admin port";
const NEEDS_TLS: &str =
    "this port requires TLS: give a client --tls-ca, or a node its certificates";
/// Maximum number of bytes read from a refused connection before it is closed. Closing it
/// with unread bytes could make the client lose the response.
const DRAINED_BYTES_MAX: u64 = 64 * 1024;
/// The number of new connections after which Raft and the appends go first.
const ACCEPTS_IN_A_ROW: usize = 16;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Beginning {
    Http2,
    Http1,
    Tls,
    Other,
}

/// Returns the connections of `acceptor` that are ready for the protocol of `port`.
pub(crate) fn connections(
    acceptor: Acceptor,
    port: Port,
    security: Arc<Security>,
) -> impl Stream<Item = io::Result<Connection>> + Send {
    let state = (acceptor, FuturesUnordered::new(), security);
    stream::unfold(
        state,
        move |(mut acceptor, mut beginning, security)| async move {
            loop {
                tokio::select! {
                    connection = acceptor.accept() => {
                        let begun = begin(connection, port, security.clone());
                        beginning.push(match &acceptor.handshakes {
                            Some(thread) => thread.spawn(begun).map(Result::unwrap_or_default).left_future(),
                            None => begun.right_future(),
                        });
                        if beginning.len().is_multiple_of(ACCEPTS_IN_A_ROW) {
                            tokio::task::yield_now().await;
                        }
                    }
                    Some(begun) = beginning.next() => if let Some(connection) = begun {
                        security.connections.add(&connection.auth);
                        return Some((Ok(connection), (acceptor, beginning, security)));
                    }
                }
            }
        },
    )
}

/// Returns `connection` once it is ready, or tells the client why it is closed.
async fn begin(
    mut connection: Connection,
    port: Port,
    security: Arc<Security>,
) -> Option<Connection> {
    let deadline = Instant::now() + limits::HANDSHAKE_TIMEOUT;
    let (beginning, first) = timeout_at(deadline, read_beginning(&mut connection))
        .await
        .ok()??;
    let (remote, is_admin) = (connection.auth.remote, port == Port::Admin);
    let response = match (beginning, security.policy().certificates) {
        (Beginning::Tls, Some(certificates)) => {
            // Boxed, so that a plain connection does not pay for the size of a handshake.
            let accepting = Box::pin(accept_tls(
                &mut connection,
                &first,
                port,
                &certificates,
                deadline,
            ));
            let (is_http2, refusal) = match accepting.await {
                Ok(is_http2) => (is_http2, None),
                Err(refusal) => (false, Some(refusal?)),
            };
            let secured = refusal.is_none();
            let authorities = &certificates.end(port).authorities;
            if let Some(ca) = connection
                .auth
                .chain()
                .and_then(|it| authorities.issuer_of(it))
            {
                security.cas_in_use.add(ca);
            }
            security.record_handshake(port, remote, refusal);
            if secured {
                let deadline = Instant::now() + limits::HANDSHAKE_TIMEOUT;
                if port == Port::Client && !is_http2 {
                    // Without ALPN, only the first bytes tell the version.
                    let reading = timeout_at(deadline, read_beginning(&mut connection));
                    let (beginning, first) = reading.await.ok()??;
                    connection.is_http1 = beginning == Beginning::Http1;
                    connection.put_back(&first);
                } else if !is_admin {
                    // Do not wait for the preface: the client learns from the server's first bytes
                    // that its certificate is accepted.
                    connection.expect_bytes(BEGINNING_BYTES, deadline);
                }
                return Some(connection);
            }
            Vec::new()
        }
        (Beginning::Tls, None) => wrong_protocol(&security, port, "TLS", TLS_ALERT.into()),
        (Beginning::Http1, _) if port == Port::Peer => {
            let response = http1_response("505 HTTP Version Not Supported", NOT_HTTP1);
            wrong_protocol(&security, port, "HTTP/1", response)
        }
        (Beginning::Other, _) if !is_admin => {
            wrong_protocol(&security, port, "something else", Vec::new())
        }
        _ if security.takes_plain() || is_admin && connection.auth.is_loopback() => {
            connection.is_http1 = beginning == Beginning::Http1;
            connection.put_back(&first);
            return Some(connection);
        }
        _ => {
            security.record_handshake(port, remote, Some((Refused::Plain, NEEDS_TLS.to_owned())));
            match is_admin || beginning == Beginning::Http1 {
                true => http1_response("400 Bad Request", "This port requires TLS: use https://"),
                false => go_away(NEEDS_TLS),
            }
        }
    };
    let _ = timeout_at(deadline, tell_off(connection, &response)).await;
    None
}

/// Reads until the protocol is known. Returns it with the bytes read.
async fn read_beginning(connection: &mut Connection) -> Option<(Beginning, Vec<u8>)> {
    let (mut bytes, mut read) = ([0; BEGINNING_BYTES], 0);
    loop {
        // Read only enough to recognise TLS at first. rustls must read the rest of the record from
        // the socket itself, or it would wait for more bytes.
        let end = if read < TLS_HANDSHAKE.len() {
            TLS_HANDSHAKE.len()
        } else {
            BEGINNING_BYTES
        };
        read += connection
            .read(&mut bytes[read..end])
            .await
            .ok()
            .filter(|count| *count > 0)?;
        match beginning_of(&bytes[..read]) {
            Some(Beginning::Http2) if read < BEGINNING_BYTES => {}
            Some(beginning) => return Some((beginning, bytes[..read].to_vec())),
            None => {}
        }
    }
}

/// Warns of a connection that began as `what`, and returns `response`. The warning is
/// rate-limited, because a scraper pointed at the wrong port reconnects every few seconds.
fn wrong_protocol(security: &Security, port: Port, what: &str, response: Vec<u8>) -> Vec<u8> {
    let port = port.label();
    if security.is_line_due("beginning", port) {
        tracing::warn!(
            port,
            "a connection began as {what}, which this port does not speak, and was closed"
        );
    }
    response
}

fn http1_response(status: &str, line: &str) -> Vec<u8> {
    let length = line.len() + 1;
    let headers =
        format!("Content-Type: text/plain\r\nContent-Length: {length}\r\nConnection: close");
    format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n{line}\n").into()
}

/// Encodes a GOAWAY frame with the code INADEQUATE_SECURITY and `reason` (RFC 9113, section
/// 6.8). No SETTINGS frame precedes it: gRPC's C core would count the connection as a success,
/// and reconnect without any backoff.
fn go_away(reason: &str) -> Vec<u8> {
    let length = u8::try_from(8 + reason.len()).expect("the reason is short");
    let header = [0, 0, length, 7, 0, 0, 0, 0, 0];
    let (last_stream, code) = (0u32.to_be_bytes(), 12u32.to_be_bytes());
    [&header[..], &last_stream, &code, reason.as_bytes()].concat()
}

/// Recognises the protocol from a connection's first bytes. Returns `None` while they are
/// too few to decide.
fn beginning_of(bytes: &[u8]) -> Option<Beginning> {
    let common = bytes.len().min(PREFACE.len());
    if bytes[..common] == PREFACE[..common] {
        return (common == PREFACE.len()).then_some(Beginning::Http2);
    }
    if bytes.starts_with(&TLS_HANDSHAKE) {
        return Some(Beginning::Tls);
    }
    let (mut is_http1, mut can_be) = (false, TLS_HANDSHAKE.starts_with(bytes));
    for method in HTTP1_METHODS {
        is_http1 |= bytes.starts_with(method);
        can_be |= method.starts_with(bytes);
    }
    match (is_http1, can_be) {
        (true, _) => Some(Beginning::Http1),
        (false, true) => None,
        (false, false) => Some(Beginning::Other),
    }
}

/// Sends `response`, and closes the connection. Errors are ignored.
async fn tell_off(mut connection: Connection, response: &[u8]) {
    if connection.write_all(response).await.is_ok() && connection.shutdown().await.is_ok() {
        let mut rest = connection.take(DRAINED_BYTES_MAX);
        let _ = tokio::io::copy(&mut rest, &mut tokio::io::sink()).await;
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    async fn acceptor(slots: usize) -> (Acceptor, SocketAddr) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        (Acceptor::new(Box::new(listener), slots), address)
    }

    #[test]
    fn the_protocol_is_detected_from_the_shortest_prefix() {
        for (bytes, beginning) in [
            (&b""[..], None),
            (b"P", None),
            (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r", None),
            (b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", Some(Beginning::Http2)),
            (b"PRI * HTTP/3", Some(Beginning::Other)),
            (b"PO", None),
            (b"POST /metrics", Some(Beginning::Http1)),
            (b"GET / HTTP/1.1\r\n", Some(Beginning::Http1)),
            (b"\x16", None),
            (b"\x16\x03\x01\x02\x00", Some(Beginning::Tls)),
            (b"\x16\x02", Some(Beginning::Other)),
            (b"SSH-2.0-OpenSSH", Some(Beginning::Other)),
            (b"\x00", Some(Beginning::Other)),
        ] {
            assert_eq!(beginning_of(bytes), beginning, "{bytes:?}");
        }
    }

    #[tokio::test]
    async fn http2_passes_unchanged_beside_silent_and_garbage_connections() {
        let (acceptor, address) = acceptor(8).await;
        let mut connections = Box::pin(connections(acceptor, Port::Client, Security::of_sample()));
        let client = async {
            let _silent = TcpStream::connect(address).await.expect("it listens");
            let mut garbage = TcpStream::connect(address).await.expect("it listens");
            garbage.write_all(&[0xff; 100]).await.expect("sent");
            let mut good = TcpStream::connect(address).await.expect("it listens");
            // Send the bytes in pieces, as a network may deliver them.
            for piece in [
                &PREFACE[..5],
                &PREFACE[5..],
                b"\0\0\0\x04\0\0\0\0\0",
                b"more",
            ] {
                good.write_all(piece).await.expect("sent");
                good.flush().await.expect("sent");
                tokio::task::yield_now().await;
            }
            good.shutdown().await.expect("sent");
            (_silent, garbage, good)
        };
        let (connection, _held) = tokio::join!(connections.next(), client);
        let mut connection = connection.expect("one").expect("it is accepted");
        let mut received = Vec::new();
        connection.read_to_end(&mut received).await.expect("read");
        assert_eq!(
            received,
            [&PREFACE[..], b"\0\0\0\x04\0\0\0\0\0more"].concat()
        );
    }

    /// A connection that does not begin as HTTP/2 gets a response in its own protocol, and
    /// frees its slot.
    #[tokio::test]
    async fn a_non_http2_connection_gets_an_error_and_frees_its_slot() {
        let (acceptor, address) = acceptor(1).await;
        let serving = tokio::spawn(async move {
            let mut connections =
                Box::pin(connections(acceptor, Port::Peer, Security::of_sample()));
            while connections.next().await.is_some() {}
        });
        let response_to = async |sent: &[u8]| {
            let mut stream = TcpStream::connect(address).await.expect("it listens");
            stream.write_all(sent).await.expect("sent");
            let mut response = Vec::new();
            stream
                .read_to_end(&mut response)
                .await
                .expect("closed in order");
            response
        };
        let http1 = response_to(b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n").await;
        assert!(http1.starts_with(b"HTTP/1.1 505 ") && http1.ends_with(b"admin port\n"));
        assert_eq!(response_to(b"\x16\x03\x01\x00\xa5").await, TLS_ALERT);
        assert_eq!(response_to(b"SSH-2.0").await, b"");
        serving.abort();
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_preface_times_out() {
        let (acceptor, address) = acceptor(1).await;
        let serving = tokio::spawn(async move {
            let mut connections =
                Box::pin(connections(acceptor, Port::Client, Security::of_sample()));
            while connections.next().await.is_some() {}
        });
        let began = Instant::now();
        let mut slow = TcpStream::connect(address).await.expect("it listens");
        slow.write_all(&PREFACE[..20]).await.expect("sent");
        let ended = slow.read(&mut [0; 64]).await;
        assert!(matches!(ended, Ok(0) | Err(_)), "{ended:?}");
        assert!(began.elapsed() >= limits::HANDSHAKE_TIMEOUT);
        serving.abort();
    }
}
