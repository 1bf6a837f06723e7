//! The smallest HTTP client, for admin ports and Prometheus.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// Sends a request of these `lines`, and returns the whole response, with its headers.
///
/// # Errors
/// When the connection fails, or the response is no text.
pub async fn http_exchange(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    lines: &str,
) -> io::Result<String> {
    let request = format!("{lines}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    stream.flush().await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}
