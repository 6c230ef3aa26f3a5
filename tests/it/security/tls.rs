//! TLS between real processes: on the client port and on the peer port.

use std::path::PathBuf;

use quorate_client::{Client, SecurityStatus, TlsMode, TlsOptions};
use quorate_tests::{
    Cluster, Member, ProcessEnvironment, READY_WITHIN,
    certificates::{Authority, Issued},
    ensure, eventually, id, parts, registration, service,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

/// A cluster with certificates for all members.
struct TlsCluster {
    cluster: Cluster,
    clients: Authority,
    peers: Authority,
    /// The TLS mode of both ports of the next members.
    mode: &'static str,
}

// === impl TlsCluster ===

impl TlsCluster {
    fn new() -> Self {
        Self {
            cluster: Cluster::empty(),
            clients: Authority::new("clients"),
            peers: Authority::new("peers"),
            mode: "required",
        }
    }

    /// Starts the next member, with these flags and this certificate for the peer port.
    fn add(&mut self, flags: &[String], peer: &Issued) -> &Member {
        let number = self.cluster.members().len() as u64 + 1;
        let addresses = self.cluster.addresses(number);
        let files = self.cluster.files().join(format!("tls-{number}"));
        std::fs::create_dir(&files).unwrap();
        let ip = addresses.client.ip().to_string();
        let server = self.clients.server(&[&ip]).write(&files, "server");
        let peer = peer.write(&files, "peer");
        let variables: [(&str, PathBuf); 7] = [
            ("QUORATE_TLS_MODE", self.mode.into()),
            ("QUORATE_PEER_TLS_MODE", self.mode.into()),
            ("QUORATE_TLS_CERT_FILE", server.certificate),
            ("QUORATE_TLS_KEY_FILE", server.key),
            ("QUORATE_PEER_TLS_CERT_FILE", peer.certificate),
            ("QUORATE_PEER_TLS_KEY_FILE", peer.key),
            ("QUORATE_PEER_TLS_CLIENT_CA_FILE", self.peers.write(&files)),
        ];
        let variables = variables.map(|(name, path)| (name.to_owned(), path.into_os_string()));
        let environment = ProcessEnvironment {
            variables: variables.to_vec(),
            ..ProcessEnvironment::default()
        };
        self.cluster.add_with(environment, addresses, flags)
    }

    fn bootstrap(&mut self) {
        let peer = self.peers.peer();
        self.add(&["--bootstrap".to_owned()], &peer);
    }

    fn join(&mut self, peer: &Issued) -> &Member {
        let through = format!("--join={}", self.cluster.addresses(1).peer);
        self.add(&[through], peer)
    }

    /// Waits until all members are voters.
    async fn wait_ready(&self) {
        for member in self.cluster.members() {
            let client = self.client(member, &self.clients);
            eventually(READY_WITHIN, "all members are ready", async || {
                let status = client.status().await.map_err(|error| error.to_string())?.value;
                let voters = status.members.iter().filter(|member| member.voter).count();
                ensure(
                    status.ready && voters == self.cluster.members().len(),
                    format!("{status:?}"),
                )
            })
            .await;
        }
    }

    async fn security(&self, member: &Member) -> SecurityStatus {
        let status = self.client(member, &self.clients).status().await.unwrap();
        status.value.security.unwrap()
    }

    /// A client that uses only this member, and trusts this authority.
    fn client(&self, member: &Member, authority: &Authority) -> Client {
        let directory = tempfile::tempdir_in(self.cluster.files()).unwrap().keep();
        let tls = TlsOptions::default().ca_file(authority.write(&directory));
        let address = member.addresses().client.try_into().unwrap();
        let builder = Client::builder().endpoints([address]).discover(false);
        builder.tls(tls).build().unwrap()
    }
}

#[tokio::test]
#[ignore = "long: processes"]
async fn cluster_with_required_tls_works_and_refuses_members_without_a_valid_certificate() {
    let mut tls = TlsCluster::new();
    tls.bootstrap();
    for _ in 0..2 {
        let peer = tls.peers.peer();
        tls.join(&peer);
    }
    tls.wait_ready().await;
    let members = tls.cluster.members();
    let writer = tls.client(&members[1], &tls.clients);
    let (web, instance) = (service("web"), id("a"));
    writer.register(&web, &instance, registration(parts(80))).await.unwrap();
    let reader = tls
        .client(&members[2], &tls.clients)
        .with_consistency(quorate_model::Consistency::Linearizable);
    reader.get_instance(&web, &instance).await.unwrap();

    let security = tls.security(&members[0]).await;
    let modes = [security.client.mode, security.peer.mode];
    assert_eq!(modes, [TlsMode::Required; 2]);
    assert!(security.client.certificate_expires.is_some() && security.client.problem.is_none());
    assert_eq!(security.plain_text_peers, []);

    // Plain text is refused with the cause.
    let error = members[0].status().await.unwrap_err().to_string();
    assert!(error.contains("this port requires TLS"), "{error}");
    let mut plain = TcpStream::connect(members[0].addresses().client).await.unwrap();
    plain
        .write_all(b"GET /metrics HTTP/1.1\r\nhost: quorate\r\nconnection: close\r\n\r\n")
        .await
        .unwrap();
    let mut response = String::new();
    plain.read_to_string(&mut response).await.unwrap();
    assert!(
        response.starts_with("HTTP/1.1 426 ") && response.contains("requires TLS"),
        "{response}"
    );

    // A member with the certificate of another authority, and one without.
    let strange = Authority::new("others").peer();
    let refused = tls.join(&strange);
    eventually(READY_WITHIN, "the log names the cause", async || {
        let cause = "it does not know the certificate authority of this side's certificate";
        ensure(refused.log().contains(cause), refused.log())
    })
    .await;
    let through = format!("--join={}", tls.cluster.addresses(1).peer);
    let plain = tls.cluster.add(&[through]);
    assert_eq!(plain.wait_for_exit().await, Some(1));
    assert!(plain.log().contains("requires TLS"), "{}", plain.log());
    let status = writer.status().await.unwrap().value;
    assert_eq!(status.members.len(), 3);
}

#[tokio::test]
#[ignore = "long: processes"]
async fn member_is_degraded_while_its_certificate_lacks_its_address() {
    let mut tls = TlsCluster::new();
    tls.mode = "optional";
    tls.bootstrap();
    tls.wait_ready().await;
    let member = tls.cluster.member(1);
    let ip = member.addresses().client.ip().to_string();
    for (name, expected) in [("other.example.com", &["certificate-lacks-address"][..]), (&ip, &[])] {
        (tls.clients.server(&[name])).write(&tls.cluster.files().join("tls-1"), "server");
        eventually(READY_WITHIN, "the status follows the certificate", async || {
            let problems = member.client().status().await.unwrap().value.problems;
            let kinds = problems.iter().map(|problem| problem.kind.as_str());
            ensure(kinds.eq(expected.iter().copied()), format!("{problems:?}"))
        })
        .await;
    }
}
