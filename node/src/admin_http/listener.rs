//! The admin port's listener. It limits the number of connections, and how long a connection
//! stays open without being sent a response.

use std::{io, sync::Arc};

use axum::serve::Listener;
use futures::stream::{BoxStream, StreamExt as _};

use crate::auth::Security;
use crate::limits;
use crate::platform::{Listen, Port};
use crate::transport::{Acceptor, Connection, connections};

/// A listener with a limited number of connections. At the limit, the connection that has
/// been idle for longest is closed to make room for the next.
pub(super) struct BoundedListener(BoxStream<'static, io::Result<Connection>>);

impl BoundedListener {
    pub(super) fn new(listener: Box<dyn Listen>, places: usize, security: Arc<Security>) -> Self {
        Self(connections(Acceptor::new(listener, places), Port::Admin, security).boxed())
    }
}

impl Listener for BoundedListener {
    type Io = Connection;
    type Addr = ();

    async fn accept(&mut self) -> (Connection, ()) {
        let Some(Ok(connection)) = self.0.next().await else {
            unreachable!("failed accepts are retried for ever");
        };
        (
            connection.or_fail_after(limits::HANDSHAKE_TIMEOUT, limits::ADMIN_IDLE_TIMEOUT),
            (),
        )
    }

    fn local_addr(&self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::Instant;

    use super::*;

    /// Returns both ends of a connection whose client has sent only `GET `, and pauses the clock.
    async fn begun() -> (TcpStream, Connection) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        let mut listener = BoundedListener::new(Box::new(listener), 2, Security::of_sample());
        let mut client = TcpStream::connect(address).await.expect("connects");
        client.write_all(b"GET ").await.expect("sent");
        let (mut connection, ()) = listener.accept().await;
        connection.read_exact(&mut [0; 4]).await.expect("read");
        tokio::time::pause();
        (client, connection)
    }

    /// Bytes that never make up a request do not keep a connection open.
    #[tokio::test]
    async fn a_connection_without_a_complete_request_times_out() {
        let (mut slow, mut connection) = begun().await;

        for _ in 0..20 {
            slow.write_all(b"G").await.expect("sent");
            tokio::time::sleep(limits::HANDSHAKE_TIMEOUT / 10).await;
            match connection.read(&mut [0]).await {
                Ok(count) => assert_eq!(count, 1),
                Err(error) => return assert_eq!(error.kind(), io::ErrorKind::TimedOut),
            }
        }
        panic!("the bytes keep the connection open");
    }

    #[tokio::test]
    async fn a_served_connection_stays_open_until_the_idle_timeout() {
        let (_client, mut connection) = begun().await;
        connection.write_all(b"an answer").await.expect("sent");
        let answered = Instant::now();
        let error = connection.read(&mut [0]).await.expect_err("silence");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert!(answered.elapsed() >= limits::ADMIN_IDLE_TIMEOUT);
    }
}
