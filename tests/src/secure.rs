//! Certificates, secrets and clients for clusters with TLS.

use std::{
    fs,
    path::{Path, PathBuf},
};

use quorate_client::{Builder, Client, TlsOptions};

use crate::{Cluster, Member, ProcessEnvironment, READY_WITHIN, certificates::Authority, ensure, eventually, run};

/// The certificate files of all members and clients.
pub struct Certificates {
    directory: PathBuf,
    /// The addresses of the members, now and later.
    ips: Vec<String>,
}

// === impl Certificates ===

impl Certificates {
    /// Creates a directory with certificates for members with these addresses.
    pub fn create(directory: &Path, ips: &[String], authority: &Authority) -> Self {
        fs::create_dir(directory).expect("the directory is new");
        let certificates = Self {
            directory: directory.to_owned(),
            ips: ips.to_vec(),
        };
        certificates.trust(&[authority]);
        certificates.issue(authority);
        certificates
    }

    /// Writes certificates for the client ports and the peer ports.
    pub fn issue(&self, authority: &Authority) {
        let ips: Vec<&str> = self.ips.iter().map(String::as_str).collect();
        authority.server(&ips).write(&self.directory, "server");
        authority.peer().write(&self.directory, "peer");
    }

    /// Trusts these authorities.
    pub fn trust(&self, authorities: &[&Authority]) {
        let certificates: String = authorities.iter().map(|authority| authority.pem()).collect();
        fs::write(self.authorities(), certificates).expect("the directory is writable");
    }

    /// The file with the trusted authorities.
    pub fn authorities(&self) -> PathBuf {
        self.directory.join("ca.pem")
    }

    /// The environment of a member with this TLS mode on both ports.
    pub fn environment(&self, mode: &str) -> ProcessEnvironment {
        let file = |name: &str| self.directory.join(name).into_os_string();
        let variables = [
            ("QUORATE_TLS_MODE", mode.into()),
            ("QUORATE_TLS_CERT_FILE", file("server.crt")),
            ("QUORATE_TLS_KEY_FILE", file("server.key")),
            ("QUORATE_PEER_TLS_MODE", mode.into()),
            ("QUORATE_PEER_TLS_CERT_FILE", file("peer.crt")),
            ("QUORATE_PEER_TLS_KEY_FILE", file("peer.key")),
            ("QUORATE_PEER_TLS_CLIENT_CA_FILE", file("ca.pem")),
        ];
        ProcessEnvironment {
            variables: variables.map(|(name, value)| (name.to_owned(), value)).to_vec(),
            ..ProcessEnvironment::default()
        }
    }
}

/// Creates a file with a cluster secret.
pub async fn create_secret(directory: &Path, name: &str) -> PathBuf {
    let file = directory.join(name);
    run([Path::new("secret"), Path::new("create"), &file])
        .await
        .exited_with(0);
    file
}

/// The environment of a member with the secret in `file`.
pub fn with_secret(file: &Path) -> ProcessEnvironment {
    ProcessEnvironment {
        variables: vec![("QUORATE_SECRET_FILE".to_owned(), file.into())],
        ..ProcessEnvironment::default()
    }
}

/// Starts three members with the secret in `file`, each in its `environment`, and waits until all vote.
pub async fn start_closed(cluster: &mut Cluster, file: &Path, environment: impl Fn(u64) -> ProcessEnvironment) {
    let peers = [1, 2, 3].map(|number| cluster.addresses(number).peer.to_string());
    let flags = [
        format!("--peers={}", peers.join(",")),
        format!("--secret-file={}", file.display()),
    ];
    for number in 1..=3 {
        cluster.add_with(environment(number), cluster.addresses(number), &flags);
    }
    for member in cluster.members() {
        wait_ready(member, Client::builder().secret_file(file)).await;
    }
    wait_for_voters(cluster.client_builder(0).secret_file(file), 3).await;
}

/// Waits until a cluster has this number of voters.
pub async fn wait_for_voters(client: Builder, count: usize) {
    let client = client.build().expect("a valid client");
    eventually(READY_WITHIN, "all members vote", async || {
        let status = client.status().await.map_err(|error| error.to_string())?.value;
        ensure(
            status.members.iter().filter(|member| member.voter).count() == count,
            format!("{status:?}"),
        )
    })
    .await;
}

/// Creates a token with a role, and returns its credentials file.
pub async fn create_credentials(cluster: &Cluster, secret: &Path, role: &str) -> PathBuf {
    let file = cluster.files().join(format!("{role}.json"));
    let secret = format!("--secret-file={}", secret.display());
    let out = format!("--credentials={}", file.display());
    cluster
        .run_ok(&["token", "create", "--role", role, &secret, &out])
        .await;
    file
}

/// A client of all members, which also finds members that have moved.
pub fn builder(cluster: &Cluster, number: usize) -> Builder {
    cluster.client_builder(number).discover(true)
}

/// Makes a client use TLS with these authorities.
pub fn secure(builder: Builder, authorities: &Path) -> Builder {
    builder.tls(TlsOptions::default().ca_file(authorities))
}

/// Waits until a member is ready, by a client of this member alone.
pub async fn wait_ready(member: &Member, client: Builder) {
    let address = member.addresses().client.try_into().expect("a port that is not 0");
    let client = client
        .endpoints([address])
        .discover(false)
        .build()
        .expect("a valid client");
    let what = format!("member {} is ready", member.number());
    eventually(READY_WITHIN, &what, async || {
        let status = client.status().await.map_err(|error| error.to_string())?.value;
        ensure(status.ready, format!("{status:?}"))
    })
    .await;
}
