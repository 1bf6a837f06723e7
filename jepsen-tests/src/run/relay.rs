//! One direction of a relayed connection. The game day's benchmark compiles this file too, so it
//! depends only on tokio.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

/// The maximum number of pieces in flight in one direction of a connection. A piece is the
/// bytes of one socket read. At this limit the sender has to wait: backpressure, as from a full
/// TCP window.
const PIECES: usize = 256;
const PIECE_BYTES: usize = 16 << 10;

/// Passes bytes on until either end is gone. Each piece waits for its `delay`, and then until it is
/// `released`.
pub(crate) async fn relay<F: Future<Output = ()>>(
    mut read: OwnedReadHalf,
    mut write: OwnedWriteHalf,
    delay: impl Fn() -> Duration,
    released: impl Fn() -> F,
) {
    let (sender, mut pieces) = mpsc::channel(PIECES);
    let receive = async move {
        let mut buffer = vec![0; PIECE_BYTES];
        while let Ok(length @ 1..) = read.read(&mut buffer).await {
            let piece = (Instant::now() + delay(), buffer[..length].to_vec());
            if sender.send(piece).await.is_err() {
                return;
            }
        }
    };
    let send = async move {
        while let Some((due, bytes)) = pieces.recv().await {
            sleep_until(due).await;
            released().await;
            if write.write_all(&bytes).await.is_err() {
                return;
            }
        }
    };
    // Pieces in flight are lost when either end breaks the connection.
    tokio::select! {
        () = receive => {}
        () = send => {}
    }
}
