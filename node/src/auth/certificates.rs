//! A node's certificates: read from their files, and validated together before use.

use std::path::Path;

use huntlog_tls::{
    Authorities, Certificate, Chain, ClientCertificates, Connector, FileError, Holder, Keys, Side,
    TlsAcceptor, acceptor,
};

use crate::config::{ClientProof, Config, Member, is_set};
use crate::platform::Port;

/// The certificates of a node's ports. The admin port uses those of the client port.
pub(crate) struct Certificates {
    client: End,
    peer: End,
    admin: TlsAcceptor,
}

/// This node's end of the connections to one kind of port, in both directions.
pub(crate) struct End {
    pub(super) keys: Keys,
    pub(crate) authorities: Authorities,
    pub(crate) connector: Connector,
    acceptor: TlsAcceptor,
}

impl End {
    fn read(
        [cert, key, ca]: [&Path; 3],
        host: Option<&str>,
        clients: ClientCertificates,
        protocols: &[&str],
    ) -> Result<Self, FileError> {
        let (keys, authorities) = (Keys::read(cert, key)?, Authorities::read(ca)?);
        verify_keys(&keys, &authorities, Side::Server)?;
        let leaf = keys.chain.leaf();
        if let Some(host) = host.filter(|host| !leaf.covers_host(host)) {
            return Err(FileError::new(
                cert,
                format!(
                    "the certificate names the hosts [{}], and this node is reached at {host}; issue one for that host with `huntctl cert issue`",
                    leaf.hosts.join(", ")
                ),
            ));
        }
        let can_dial = verify_keys(&keys, &authorities, Side::Client).is_ok();
        Ok(Self {
            acceptor: acceptor(&keys, &authorities, clients, protocols),
            connector: Connector::new(authorities.clone(), can_dial.then(|| keys.clone())),
            keys,
            authorities,
        })
    }
}

fn verify_keys(keys: &Keys, authorities: &Authorities, side: Side) -> Result<(), FileError> {
    let verified = authorities.verify_chain(&keys.chain, side);
    verified.map_err(|fault| FileError::new(&keys.path, format!("the certificate {fault}")))
}

impl Certificates {
    /// Reads the files of `config`, and makes the checks that clients and peers will make.
    /// `member` has this node's addresses, if they are known.
    pub(super) fn read(config: &Config, member: Option<&Member>) -> Result<Self, FileError> {
        use ClientCertificates::{Optional, Required};
        let (tls, id) = (&config.tls, config.node.id);
        let files = [
            (&tls.cert, &tls.peer_cert),
            (&tls.key, &tls.peer_key),
            (&tls.ca, &tls.peer_ca),
        ];
        let client = End::read(
            files.map(|(file, _)| file.as_path()),
            member.map(|member| member.client_address.host()),
            match config.security.clients {
                ClientProof::CertificateOrToken => Optional,
                ClientProof::Certificate => Required,
            },
            &["h2", "http/1.1"],
        )?;
        let peer = End::read(
            files.map(|(file, own)| if is_set(own) { own } else { file }.as_path()),
            member.map(|member| member.peer_address.host()),
            Required,
            &["h2"],
        )?;
        verify_keys(&peer.keys, &peer.authorities, Side::Client)?;
        let leaf = peer.keys.chain.leaf();
        if leaf.holder != Some(Holder::Node(id)) {
            return Err(FileError::new(
                &peer.keys.path,
                format!(
                    "the certificate is that of {}, and this is node {id}; use one with the URI huntlog:node/{id}, as `huntctl cert issue node/{id}` makes",
                    leaf.holder_in_words()
                ),
            ));
        }
        let admin = acceptor(&client.keys, &client.authorities, Optional, &["http/1.1"]);
        Ok(Self {
            client,
            peer,
            admin,
        })
    }

    pub(crate) fn end(&self, port: Port) -> &End {
        match port {
            Port::Client | Port::Admin => &self.client,
            Port::Peer => &self.peer,
        }
    }

    pub(crate) fn acceptor(&self, port: Port) -> &TlsAcceptor {
        match port {
            Port::Admin => &self.admin,
            Port::Client | Port::Peer => &self.end(port).acceptor,
        }
    }

    /// Returns the public content of all files. Private keys are omitted, since a certificate
    /// determines its key.
    pub(super) fn content(&self) -> [(&Chain, &Chain); 2] {
        [&self.client, &self.peer].map(|end| (&end.keys.chain, &end.authorities.bundle))
    }

    /// Returns the certificate that expires first in each of this node's chains, and each chain's
    /// CA, with the name of its `[tls]` setting and its file.
    pub(super) fn expiries(&self) -> impl Iterator<Item = (&Certificate, &'static str, &Path)> {
        let ends = [
            (&self.client, "cert", "ca"),
            (&self.peer, "peer_cert", "peer_ca"),
        ];
        ends.into_iter().flat_map(
            |(
                End {
                    keys, authorities, ..
                },
                cert,
                ca,
            )| {
                let issuer = authorities.issuer_of(&keys.chain);
                let issuer = issuer.map(|issuer| (issuer, ca, authorities.path.as_path()));
                issuer.into_iter().chain([(
                    authorities.first_to_expire(&keys.chain),
                    cert,
                    keys.path.as_path(),
                )])
            },
        )
    }

    /// Checks that a node with the certificates `other` accepts this one as a peer.
    pub(super) fn check_trusted_by(&self, other: &Self) -> Result<(), FileError> {
        verify_keys(&self.peer.keys, &other.peer.authorities, Side::Client)
    }
}
