//! The address at which clients or other nodes reach a node: a host and a port.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use serde::Serialize;

/// An address `host:port`. The host is a DNS name, an IPv4 address, or an IPv6 address in
/// brackets, but not a wildcard such as 0.0.0.0. The port is not 0.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct Address {
    host: String,
    port: u16,
}

/// The reason why a text is not an [`Address`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    #[error("the port is missing")]
    NoPort,
    #[error("the port is not a number from 1 to 65535")]
    Port,
    #[error("the host is neither a name nor an IP address; IPv6 goes in brackets")]
    Host,
    #[error("a wildcard address is only valid for listening")]
    Wildcard,
}

impl Address {
    /// Returns the host. IPv6 addresses are returned without brackets.
    pub(crate) fn host(&self) -> &str {
        &self.host
    }

    pub(crate) fn port(&self) -> u16 {
        self.port
    }

    pub(crate) fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }

    /// Returns whether the host is `localhost` or a loopback IP address. Other names are
    /// not resolved.
    pub(crate) fn is_loopback(&self) -> bool {
        self.host == "localhost" || self.ip().is_some_and(|ip| ip.is_loopback())
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let (host, port) = text.rsplit_once(':').ok_or(AddressError::NoPort)?;
        let port = match port.parse::<u16>() {
            // `parse` accepts a leading plus sign, but addresses have none.
            Ok(number) if number != 0 && !port.starts_with('+') => number,
            _ => return Err(AddressError::Port),
        };
        let bracketed = host
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'));
        let (host, ip) = match bracketed {
            Some(inner) => match inner.parse() {
                Ok(ip @ IpAddr::V6(_)) => (inner, Some(ip)),
                _ => return Err(AddressError::Host),
            },
            None if is_host_name(host) => (host, host.parse().ok()),
            None => return Err(AddressError::Host),
        };
        if ip.is_some_and(|ip| ip.is_unspecified()) {
            return Err(AddressError::Wildcard);
        }
        Ok(Self {
            host: host.to_ascii_lowercase(),
            port,
        })
    }
}

/// Returns whether a text is an IPv4 address or a host name (RFC 1123). Underscores are
/// allowed because container platforms use them.
pub(super) fn is_host_name(host: &str) -> bool {
    let label = |label: &str| {
        (1..=63).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_')
    };
    let numeric = host
        .bytes()
        .all(|byte| byte.is_ascii_digit() || byte == b'.');
    host.len() <= 253 && host.split('.').all(label) && (!numeric || host.parse::<IpAddr>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<String, AddressError> {
        text.parse::<Address>().map(|address| address.to_string())
    }

    #[test]
    fn hosts_and_addresses_round_trip() {
        for text in [
            "node1.hunt.example:7651",
            "10.0.0.1:1",
            "[2001:db8::1]:65535",
            "huntlog_1:7651",
        ] {
            assert_eq!(parse(text).as_deref(), Ok(text));
        }
        assert_eq!(parse("Node1:7651").as_deref(), Ok("node1:7651"));
    }

    #[test]
    fn an_invalid_address_gives_a_specific_error() {
        assert_eq!(parse("node1"), Err(AddressError::NoPort));
        for port in ["node1:", "node1:0", "node1:65536", "node1:+5", "node1:http"] {
            assert_eq!(parse(port), Err(AddressError::Port), "{port}");
        }
        for host in [
            ":7651",
            "::1:7651",
            "[::1:7651",
            "[node1]:7651",
            "a b:7651",
            "-a:7651",
            "1.2.3:7651",
            "http://node1:7651",
        ] {
            assert_eq!(parse(host), Err(AddressError::Host), "{host}");
        }
        for wildcard in ["0.0.0.0:7651", "[::]:7651"] {
            assert_eq!(parse(wildcard), Err(AddressError::Wildcard), "{wildcard}");
        }
    }
}
