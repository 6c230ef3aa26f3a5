//! The gateway of real members: no caller occupies a member or touches the services of others, in any protocol.

#[cfg(feature = "long")]
mod browsers;
#[cfg(feature = "long")]
mod check_secrets;
#[cfg(feature = "long")]
mod consul_rights;
#[cfg(feature = "long")]
mod costliest;
mod eureka_rights;
#[cfg(feature = "long")]
mod grpc_limits;
#[cfg(feature = "long")]
mod imported_tokens;
#[cfg(feature = "long")]
mod occupation;
#[cfg(feature = "long")]
mod records;
#[cfg(feature = "long")]
mod unread;
#[cfg(feature = "long")]
mod workers;
mod xds_rights;

use std::{fs, net::SocketAddr, path::PathBuf};

use quorate_tests::{Cluster, Member, peak_resident, resident};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{consul, dns::DnsClient, eureka, eureka::Eureka, http::client::HttpApi};

const ADMIN_TOKEN: &str = "0123456789abcdef0123456789abcdef";

const UNKNOWN_TOKEN: &str = "qrt_00000000000a_0707070707070707070707070707070707070707070707070707070707070707";

/// A member that serves all protocols, with an audit file.
struct Fixture {
    cluster: Cluster,
    files: TempDir,
}

// === impl Fixture ===

impl Fixture {
    /// A member that does not enforce access.
    async fn open(configuration: &str) -> Self {
        let files = TempDir::with_prefix("quorate-test-").unwrap();
        fs::write(files.path().join("token"), ADMIN_TOKEN).unwrap();
        // Its format is valid, and the cluster does not have it.
        fs::write(files.path().join("default-token"), UNKNOWN_TOKEN).unwrap();
        let directory = files.path().display();
        let configuration = configuration.replace("DIRECTORY", &directory.to_string());
        let mut cluster = Cluster::empty_with(&format!(
            "admin_token_file = '{directory}/token'\naudit_file = '{directory}/audit.log'\n{configuration}"
        ));
        let flags = [
            "--bootstrap".to_owned(),
            "--probe-allow=127.0.0.0/8".to_owned(),
            "--allow-invoke".to_owned(),
            format!("--listen-consul={}", consul::address(&cluster, 1)),
            format!("--listen-eureka={}", eureka::address(&cluster, 1)),
            format!("--listen-dns={}", DnsClient::of(&cluster, 1).0),
        ];
        cluster.add(&flags).wait_ready().await;
        Self { cluster, files }
    }

    async fn enforcing(configuration: &str) -> Self {
        let fixture = Self::open(configuration).await;
        let request = json!({"enforced": true, "peerNetworkIsPrivate": true});
        fixture
            .admin()
            .send("PUT", "/v1/access", request.to_string())
            .await
            .ok();
        fixture
    }

    /// A member that enforces access, and gives clients of a port the token from [`Self::set_default_token`].
    async fn with_default_token(setting: &str) -> Self {
        Self::enforcing(&format!("{setting} = 'DIRECTORY/default-token'")).await
    }

    fn set_default_token(&self, token: &str) {
        fs::write(self.file("default-token"), token).unwrap();
    }

    fn member(&self) -> &Member {
        self.cluster.member(1)
    }

    fn client_port(&self) -> SocketAddr {
        self.member().addresses().client
    }

    fn consul_port(&self) -> SocketAddr {
        consul::address(&self.cluster, 1)
    }

    fn eureka_port(&self) -> SocketAddr {
        eureka::address(&self.cluster, 1)
    }

    fn http(&self) -> HttpApi {
        HttpApi::of(self.member())
    }

    fn admin(&self) -> HttpApi {
        self.http().with_token(ADMIN_TOKEN)
    }

    fn consul(&self) -> HttpApi {
        consul::api(&self.cluster, 1)
    }

    fn eureka(&self) -> Eureka {
        Eureka::of(&self.cluster, 1)
    }

    fn dns(&self) -> DnsClient {
        DnsClient::of(&self.cluster, 1)
    }

    /// Creates a token with a role of its own that has these rules.
    async fn token(&self, role: &str, rules: &[&str]) -> String {
        let (admin, rules) = (self.admin(), json!({"rules": rules}));
        admin
            .send("PUT", &format!("/v1/roles/{role}"), rules.to_string())
            .await
            .ok();
        let request = json!({"roles": [role]});
        let created = admin.send("POST", "/v1/tokens", request.to_string()).await.ok();
        created["secret"].as_str().unwrap().to_owned()
    }

    fn file(&self, name: &str) -> PathBuf {
        self.files.path().join(name)
    }

    /// The resident memory of the member in MiB.
    fn memory(&self) -> u64 {
        resident(&self.cluster)[0] >> 10
    }

    /// The highest one so far.
    fn peak_memory(&self) -> u64 {
        peak_resident(&self.cluster)[0] >> 10
    }
}

/// The body of a registration over HTTP.
fn instance() -> Value {
    json!({"endpoints": [{"address": "10.0.0.1", "port": 80}]})
}

#[cfg(feature = "long")]
#[tokio::test]
#[ignore = "long: processes"]
async fn responses_with_status_401_have_a_challenge() {
    let fixture = Fixture::enforcing("").await;
    for path in ["/metrics", "/v1/services", "/v1/watch", "/v1/sd/prometheus"] {
        let reply = fixture.http().get(path).await;
        assert_eq!(reply.status, 401, "{path}");
        assert_eq!(reply.headers["www-authenticate"], "Bearer", "{path}");
    }
}
