//! The address of a Redis node in the configuration.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use redis::{ClientTlsConfig, ConnectionAddr, ConnectionInfo, IntoConnectionInfo, TlsCertificates};
use rustls::ClientConfig;

use super::tls;
use crate::protocol::{NodeName, NodeNameError};
use crate::tls::pem;
use crate::util::files::{self, FileError};

/// A valid `[name=]redis[s]://[[user]:password@]host[:port][/database]`. It is displayed without
/// credentials.
#[derive(Clone)]
pub struct NodeAddress {
    name: NodeName,
    info: ConnectionInfo,
    /// The TLS configuration, unless it is the default. Clones share it, so a reload reaches them.
    tls: Arc<Mutex<Option<Arc<ClientConfig>>>>,
    shown: String,
}

/// Why an address is invalid. The message quotes at most the text before the `://`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NodeAddressError {
    #[error(
        "Sentinel addresses are refused: after a failover they lead to a replica that may have lost locks. Name each independent master itself"
    )]
    Sentinel,
    #[error(
        "cluster addresses are refused: a cluster is one node to a quorum, and its shards fail over. Name each independent master itself"
    )]
    Cluster,
    #[error("the scheme {0:?} is unknown; use redis:// or rediss:// (TLS)")]
    Scheme(String),
    #[error("there is no scheme; write redis://host:port, or rediss:// for TLS")]
    NoScheme,
    #[error("one address names one server; give every node its own entry")]
    SeveralHosts,
    #[error("a user or a password contains {0:?}; percent-encode it as {encoded}", encoded = encoded(*.0))]
    NotEncoded(char),
    #[error("an address takes no options after a ? or #; write redis://host:port/database")]
    Options,
    #[error("port 0 is not valid; write one from 1 to 65535")]
    Port,
    #[error(
        "the address cannot be read: {0}; a port is from 1 to 65535, a database is a number, and special characters in a user or a password must be \
         percent-encoded, such as %2F for / and %2C for a comma"
    )]
    Unreadable(String),
    #[error("the certificates for this node cannot be used: {0}")]
    Certificates(String),
    #[error(transparent)]
    Name(#[from] NodeNameError),
}

impl NodeAddressError {
    /// Returns the message without the start of the address, where a misplaced password would be.
    pub(crate) fn redacted(&self) -> String {
        match self {
            Self::Scheme(_) => {
                "write NAME=redis://HOST:PORT, or rediss:// for TLS, without quotes".to_owned()
            }
            Self::Name(_) => {
                "the name before the = must be 1 to 80 of A-Z a-z 0-9 . _ : / -".to_owned()
            }
            _ => self.to_string(),
        }
    }
}

fn encoded(character: char) -> String {
    format!("%{:02X}", u32::from(character))
}

impl NodeAddress {
    pub fn parse(text: &str) -> Result<Self, NodeAddressError> {
        let (name, url) = match text.split_once('=') {
            Some((name, url)) if !name.contains("://") => (Some(name.trim()), url.trim()),
            _ => (None, text.trim()),
        };
        let (scheme, rest) = url.split_once("://").ok_or(NodeAddressError::NoScheme)?;
        match scheme {
            "redis" | "rediss" | "valkey" | "valkeys" => {}
            _ if scheme.contains("sentinel") => return Err(NodeAddressError::Sentinel),
            _ if scheme.contains("cluster") => return Err(NodeAddressError::Cluster),
            _ => return Err(NodeAddressError::Scheme(scheme.chars().take(40).collect())),
        }
        let (credentials, host) = rest.rsplit_once('@').unwrap_or(("", rest));
        // The library would parse the rest as a query or fragment, and the user as the host.
        if let Some(character) = credentials.chars().find(|c| "?#".contains(*c)) {
            return Err(NodeAddressError::NotEncoded(character));
        }
        if host.split('/').next().unwrap_or_default().contains(',') {
            return Err(NodeAddressError::SeveralHosts);
        }
        if host.contains("sentinel") && host.contains('?') {
            return Err(NodeAddressError::Sentinel);
        }
        if host.contains(['?', '#']) {
            return Err(NodeAddressError::Options);
        }
        // The error of the library may quote the address, so only its category is shown.
        let unreadable =
            |error: redis::RedisError| NodeAddressError::Unreadable(error.category().to_owned());
        let info = url.into_connection_info().map_err(unreadable)?;
        if let ConnectionAddr::Tcp(_, 0) | ConnectionAddr::TcpTls { port: 0, .. } = info.addr() {
            return Err(NodeAddressError::Port);
        }
        let shown = format!("{scheme}://{}/{}", info.addr(), info.redis_settings().db());
        let name = match name {
            Some(name) => NodeName::new(name)?,
            None => NodeName::new(&format!("{}/{}", info.addr(), info.redis_settings().db()))?,
        };
        // The documented Redis user may not run CLIENT SETINFO, and would fill the ACL log with it.
        let settings = info.redis_settings().clone().set_skip_set_lib_name();
        Ok(Self {
            name,
            info: info.set_redis_settings(settings),
            tls: Arc::default(),
            shown,
        })
    }

    /// Applies these certificates if the address uses TLS. Their CAs, if any, replace the system's.
    pub(crate) fn with_certificates(
        mut self,
        certificates: &TlsCertificates,
    ) -> Result<Self, NodeAddressError> {
        if self.is_tls() {
            let config = tls::config(certificates).map_err(NodeAddressError::Certificates)?;
            self.tls = Arc::new(Mutex::new(Some(config)));
        }
        Ok(self)
    }

    /// Uses this TLS configuration for the new connections of this address and of all its clones.
    pub(crate) fn set_tls(&self, config: Arc<ClientConfig>) {
        *self.tls.lock() = Some(config);
    }

    pub(super) fn tls(&self) -> Option<Arc<ClientConfig>> {
        self.tls.lock().clone()
    }

    pub(crate) fn has_password(&self) -> bool {
        self.info.redis_settings().password().is_some()
    }

    pub fn name(&self) -> &NodeName {
        &self.name
    }

    pub(crate) fn connection_info(&self) -> ConnectionInfo {
        self.info.clone()
    }

    /// Returns whether two addresses name one server, which would then vote twice.
    pub(crate) fn is_same_server(&self, other: &Self) -> bool {
        self.info.addr() == other.info.addr()
    }

    pub(crate) fn database(&self) -> i64 {
        self.info.redis_settings().db()
    }

    pub(crate) fn host(&self) -> String {
        match self.info.addr() {
            ConnectionAddr::Tcp(host, _) | ConnectionAddr::TcpTls { host, .. } => host.clone(),
            other => other.to_string(),
        }
    }

    pub(crate) fn is_tls(&self) -> bool {
        matches!(self.info.addr(), ConnectionAddr::TcpTls { .. })
    }
}

/// Reads the CA certificates from `ca`, and the gateway's own certificate and key from `client`.
/// Without `ca`, the CAs that the machine trusts apply.
pub(crate) fn read_certificates(
    ca: Option<&Path>,
    client: Option<(&Path, &Path)>,
) -> Result<TlsCertificates, FileError> {
    let certificates = |path: &Path| {
        let text = files::read(path)?;
        pem::certificates(path, &text).map(|_| text.into_bytes())
    };
    let key_pair = |(certificate, key)| {
        let pair = pem::KeyPair::read(certificate, key)?;
        let [client_cert, client_key] = pair.pem.map(String::into_bytes);
        Ok(ClientTlsConfig {
            client_cert,
            client_key,
        })
    };
    Ok(TlsCertificates {
        client_tls: client.map(key_pair).transpose()?,
        root_cert: ca.map(certificates).transpose()?,
    })
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.shown)
    }
}

impl fmt::Debug for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.name, self.shown)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn an_address_is_displayed_without_credentials() {
        for (text, name, shown) in [
            (
                "redis://localhost",
                "localhost:6379/0",
                "redis://localhost:6379/0",
            ),
            ("n1=redis://h:7001/2", "n1", "redis://h:7001/2"),
            (
                "rediss://user:p%40ss=x@h:7001",
                "h:7001/0",
                "rediss://h:7001/0",
            ),
            ("a=redis://:secret@10.0.0.1", "a", "redis://10.0.0.1:6379/0"),
        ] {
            let address = NodeAddress::parse(text).unwrap();
            assert_eq!(
                (address.name().as_str(), address.to_string().as_str()),
                (name, shown)
            );
            assert!(!format!("{address:?}").contains("secret"));
        }
    }

    #[test]
    fn addresses_of_other_than_independent_masters_are_refused() {
        use NodeAddressError::*;
        for (text, error) in [
            ("redis+sentinel://h:26379/mymaster", Sentinel),
            ("redis-cluster://h:7000", Cluster),
            ("http://h", Scheme("http".into())),
            ("localhost:6379", NoScheme),
            ("redis://a:1,b:2", SeveralHosts),
            ("redis://h:6379?protocol=resp3", Options),
            ("redis://h#1", Options),
            ("rediss://h:0", Port),
            ("redis://user:57#secret@h:6379", NotEncoded('#')),
            ("redis://:what?@h", NotEncoded('?')),
        ] {
            assert_eq!(NodeAddress::parse(text).unwrap_err(), error, "{text}");
        }
        assert_matches!(NodeAddress::parse("redis://h:port"), Err(Unreadable(_)));
        assert_matches!(NodeAddress::parse("a b=redis://h"), Err(Name(_)));
    }
}
