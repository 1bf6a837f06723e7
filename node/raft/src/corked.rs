//! A connection that combines the small writes of several partitions into one TCP segment.

use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::limits::{CORKED_BYTES_MAX, CORKED_YIELDS_MAX};

/// A stream that buffers small writes, and lets the tasks that are ready add theirs before it
/// flushes. It waits for no timer, so an idle node sends at once.
#[derive(Debug)]
pub struct Corked<S> {
    inner: S,
    buffer: BytesMut,
    /// Whether anything was written since the last attempt to flush.
    has_grown: bool,
    /// The times that a flush has yielded since the buffer was last empty.
    yields: u32,
}

impl<S> Corked<S> {
    pub fn new(inner: S) -> Self {
        Self {
            inner,
            buffer: BytesMut::new(),
            has_grown: false,
            yields: 0,
        }
    }
}

impl<S: AsyncWrite + Unpin> Corked<S> {
    fn poll_drain(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.buffer.is_empty() {
            match ready!(Pin::new(&mut self.inner).poll_write(context, &self.buffer))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.buffer.advance(written),
            }
        }
        (self.has_grown, self.yields) = (false, 0);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Corked<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Corked<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let bytes: usize = slices.iter().map(|slice| slice.len()).sum();
        if this.buffer.len() + bytes > CORKED_BYTES_MAX {
            ready!(this.poll_drain(context))?;
            return Pin::new(&mut this.inner).poll_write_vectored(context, slices);
        }
        for slice in slices {
            this.buffer.extend_from_slice(slice);
        }
        this.has_grown = true;
        Poll::Ready(Ok(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        // HTTP/2 flushes after each frame of some size, so one yield would combine only two.
        if std::mem::take(&mut this.has_grown) && this.yields < CORKED_YIELDS_MAX {
            this.yields += 1;
            // Unlike a plain wake-up, this resumes only after the other ready tasks have run.
            ready!(pin!(tokio::task::yield_now()).poll(context));
        }
        ready!(this.poll_drain(context))?;
        Pin::new(&mut this.inner).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        ready!(this.poll_drain(context))?;
        Pin::new(&mut this.inner).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn a_flush_lets_others_write_first_and_then_sends_everything() {
        let mut corked = Corked::new(Vec::new());
        for frame in [b"one", b"two"] {
            corked.write_all(frame).await.expect("buffered");
            assert!(corked.flush().now_or_never().is_none());
        }
        assert_eq!(corked.inner, b"");
        assert!(matches!(corked.flush().now_or_never(), Some(Ok(()))));
        assert_eq!(corked.inner, b"onetwo");

        // A steady writer cannot postpone the flush for ever.
        for yields in 0..=CORKED_YIELDS_MAX {
            corked.write_all(b".").await.expect("buffered");
            let flushed = corked.flush().now_or_never().is_some();
            assert_eq!(flushed, yields == CORKED_YIELDS_MAX);
        }
    }

    #[tokio::test]
    async fn small_and_large_writes_keep_their_order_on_a_congested_connection() {
        let (near, mut far) = tokio::io::duplex(1_000);
        let sizes = [
            5,
            CORKED_BYTES_MAX,
            7,
            3 * CORKED_BYTES_MAX,
            9_000,
            9_000,
            1,
        ];
        let writes = Vec::from_iter((0_u8..).zip(sizes).map(|(byte, size)| vec![byte; size]));
        let write = async {
            let mut corked = Corked::new(near);
            for bytes in &writes {
                corked.write_all(bytes).await?;
                assert!(corked.buffer.len() <= CORKED_BYTES_MAX);
            }
            corked.shutdown().await
        };
        let mut received = Vec::new();
        tokio::try_join!(write, far.read_to_end(&mut received)).expect("both ends work");
        assert_eq!(received, writes.concat());
    }
}
