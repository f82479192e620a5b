//! Parses server addresses.

use std::{fmt, net::Ipv6Addr};

use tonic::transport::Uri;

use crate::error::Error;

/// A server's default port.
pub(crate) const DEFAULT_PORT: u16 = 8650;

/// A host and a port.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Address {
    /// In URL form: an IPv6 address is in brackets.
    host: String,
    port: u16,
    pub(crate) is_https: bool,
}

impl Address {
    /// Accepts `host` (with the default port), `host:port`, `http://host:port` and `https://host:port`.
    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        let wrong = |why: &str| {
            Error::Unavailable(format!("{text:?} is not a valid server address: {why}"))
        };
        let expected = || wrong("expected http://host:port");
        let (authority, port) = match text.split_once("://") {
            // A URL has its own default.
            Some(("http", rest)) => (rest, 80),
            Some(("https", rest)) => (rest, 443),
            Some(_) => return Err(expected()),
            None => (text, DEFAULT_PORT),
        };
        let is_https = text.starts_with("https://");
        let authority = authority.split('/').next().unwrap_or_default();
        if authority.parse::<Ipv6Addr>().is_ok() {
            return Ok(Self { host: format!("[{authority}]"), port, is_https });
        }
        let url: Uri = format!("http://{authority}/").parse().map_err(|_| expected())?;
        let host = url.host().filter(|host| !host.is_empty()).ok_or_else(expected)?;
        match (url.port_u16(), authority.strip_prefix(host)) {
            (None, Some("")) => Ok(Self { host: host.to_owned(), port, is_https }),
            (Some(port), Some(_)) if port > 0 => Ok(Self { host: host.to_owned(), port, is_https }),
            (_, Some(port)) => Err(wrong(&format!("{port:?} is not a valid port"))),
            (_, None) => Err(expected()),
        }
    }

    pub(crate) fn host(&self) -> &str {
        &self.host
    }

    pub(crate) fn port(&self) -> u16 {
        self.port
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_a_host_with_or_without_a_port() {
        for (text, address) in [
            ("localhost", "localhost:8650"),
            ("http://localhost", "localhost:80"),
            ("broker-0.brokers:9000", "broker-0.brokers:9000"),
            ("http://127.0.0.1:80/", "127.0.0.1:80"),
            ("https://h", "h:443"),
            ("::1", "[::1]:8650"),
            ("http://[::1]:7", "[::1]:7"),
        ] {
            assert_eq!(Address::parse(text).expect(text).to_string(), address);
        }
    }

    #[test]
    fn an_invalid_address_is_refused_with_the_reason() {
        for (text, why) in [
            ("", "expected http://host:port"),
            ("http://", "expected http://host:port"),
            ("ftp://h", "expected http://host:port"),
            ("a b", "expected http://host:port"),
            ("user@h", "expected http://host:port"),
            ("h:", "not a valid port"),
            ("h:0", "not a valid port"),
            ("h:99999", "port"),
            ("h:http", "port"),
        ] {
            let error = Address::parse(text).expect_err(text).to_string();
            assert!(error.contains(why), "{error}");
        }
    }
}
