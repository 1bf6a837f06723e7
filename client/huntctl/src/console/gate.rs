//! Admission of requests. Loopback is open to every local user and to every page in a browser, so
//! each request has to prove that it comes from the holder of the printed address.

use axum::http::{HeaderMap, StatusCode, header};
use sha2::{Digest as _, Sha256};

pub(super) struct Gate {
    token: String,
    /// The cookie's name. It has the port, since browsers share cookies between ports.
    cookie: String,
}

/// The status and the text of a refusal.
type Refusal = (StatusCode, &'static str);

const NO_TOKEN: Refusal = (
    StatusCode::UNAUTHORIZED,
    "Open the address that `huntctl console` printed when it last started. It has the token.",
);

impl Gate {
    pub(super) fn new(port: u16) -> Self {
        Self {
            token: hex::encode(rand::random::<[u8; 16]>()),
            cookie: format!("huntlog-console-{port}="),
        }
    }

    pub(super) fn token(&self) -> &str {
        &self.token
    }

    /// Compares hashes, so that the time taken tells nothing about the token.
    fn is_token(&self, given: &str) -> bool {
        Sha256::digest(given) == Sha256::digest(&self.token)
    }

    /// Checks a request. If it has a `token`, returns the cookie to set in exchange.
    pub(super) fn admit(
        &self,
        headers: &HeaderMap,
        token: Option<&str>,
    ) -> Result<Option<String>, Refusal> {
        let value = |name: &str| headers.get(name).and_then(|it| it.to_str().ok());

        // Another name is DNS rebinding. Another port can be the near end of an SSH tunnel.
        let host = value("host").unwrap_or_default();
        let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
        if !["127.0.0.1", "localhost", "[::1]"].contains(&name) {
            let why = "The console answers only as 127.0.0.1 or localhost.";
            return Err((StatusCode::MISDIRECTED_REQUEST, why));
        }

        // A page on another local port counts as the same site, so its requests carry the cookie.
        let is_foreign = matches!(value("sec-fetch-site"), Some("cross-site" | "same-site"));
        if is_foreign && value("sec-fetch-dest") != Some("document") {
            let why = "Other pages can link to the console, but cannot load it.";
            return Err((StatusCode::FORBIDDEN, why));
        }

        if let Some(token) = token {
            // Not `Strict`, which would withhold the cookie from a link that a colleague sends.
            let cookie = format!("{}{token}; Path=/; HttpOnly; SameSite=Lax", self.cookie);
            return self.is_token(token).then_some(Some(cookie)).ok_or(NO_TOKEN);
        }
        // Other local servers' cookies come along, and need not be ASCII.
        let mut lines = headers.get_all(header::COOKIE).iter();
        let has_cookie = lines.any(|line| {
            let line = String::from_utf8_lossy(line.as_bytes());
            let cookies = line.split(';').map(str::trim);
            let mut own = cookies.filter_map(|it| it.strip_prefix(&self.cookie));
            own.any(|it| self.is_token(it))
        });
        has_cookie.then_some(None).ok_or(NO_TOKEN)
    }
}
