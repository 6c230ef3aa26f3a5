//! The settings for TLS and access, and the errors about them.

use quorate_certificates::Authority;
use quorate_registry::AccessPolicy;
use quorate_tls::TlsMode;
use tempfile::TempDir;

use super::*;

/// Certificate files for both listeners.
struct Files(TempDir);

impl Files {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let authority = Authority::new("all");
        authority.write(directory.path());
        authority.server(&["127.0.0.1"]).write(directory.path(), "server");
        authority.peer().write(directory.path(), "peer");
        for name in ["secret", "token"] {
            fs::write(directory.path().join(name), "0123456789abcdef".repeat(4)).unwrap();
        }
        Self(directory)
    }

    /// Loads a configuration with these lines. `DIR` in them and in errors is the directory.
    fn load(&self, lines: &str) -> Result<Config, String> {
        let directory = self.0.path().to_str().unwrap();
        let text = format!("memory = true\nbootstrap = true\n{}", lines.replace("DIR", directory));
        let loaded = file(text.leak()).load();
        loaded.map_err(|error| error.replace(directory, "DIR"))
    }

    #[track_caller]
    fn assert_rejected(&self, lines: &str, error: &str) {
        assert_eq!(self.load(lines).unwrap_err(), error);
    }
}

const CLIENT: &str = "tls_cert_file = \"DIR/server.crt\"\ntls_key_file = \"DIR/server.key\"\n";
const PEER: &str = "peer_tls_cert_file = \"DIR/peer.crt\"\npeer_tls_key_file = \"DIR/peer.key\"\n";
const PEER_CA: &str = "peer_tls_client_ca_file = 'DIR/ca.crt'\n";
const SECRET: &str = "secret_file = 'DIR/secret'\n";
const INSECURE: &str = "insecure = true\n";
const ENFORCE: &str = "enforce_access = true\n";
const ADMIN: &str = "admin_token_file = 'DIR/token'\n";
const PRIVATE: &str = "peer_network_is_private = true\n";
const EXPOSED: &str = "listen_client = '10.0.1.1:7300'\nlisten_peer = '10.0.1.1:7400'\n";

#[test]
fn access_is_open_only_on_loopback_or_by_choice() {
    let files = Files::new();
    for (lines, expected) in [
        (&[""][..], Ok(AccessPolicy::Open)),
        (&[EXPOSED, INSECURE], Ok(AccessPolicy::Open)),
        (&[EXPOSED, SECRET, INSECURE], Ok(AccessPolicy::Open)),
        (&[SECRET], Ok(AccessPolicy::Enforce)),
        (&[EXPOSED, SECRET], Ok(AccessPolicy::Enforce)),
        (&[EXPOSED, ENFORCE, ADMIN, PRIVATE, INSECURE], Ok(AccessPolicy::Enforce)),
        (&[EXPOSED, PRIVATE], Ok(AccessPolicy::Undecided)),
        (&[EXPOSED, CLIENT, PEER, PEER_CA], Ok(AccessPolicy::Undecided)),
        (&[EXPOSED], Err("--secret-file")),
        (&[EXPOSED, CLIENT], Err("--insecure")),
        (
            &["listen_dns = '0.0.0.0:53'"],
            Err("listen_dns in file FILE is 0.0.0.0:53"),
        ),
        (&["listen_consul = '[::]:8500'"], Err("listen_consul")),
        (&["listen_eureka = '10.0.1.1:8761'"], Err("listen_eureka")),
        (
            &[EXPOSED, SECRET, "peer_tls_mode = 'optional'"],
            Err("lets any program join"),
        ),
        (&[ENFORCE, PRIVATE], Err("requires secret_file or admin_token_file")),
        (&[ENFORCE, ADMIN], Err("requires TLS on the peer port")),
        (&[SECRET, "tls_mode = 'off'"], Err("a member with secret_file uses TLS")),
        (
            &["secret_file = 'DIR/ca.crt'"],
            Err("DIR/ca.crt: line 1 is not a cluster secret"),
        ),
        (&[SECRET, "tls_names = ['https://a:1/b']"], Err("tls_names")),
    ] {
        let policy = files.load(&lines.concat()).map(|config| config.access().policy());
        match expected {
            Ok(expected) => assert_eq!(policy, Ok(expected), "{lines:?}"),
            Err(part) => assert!(
                policy.as_ref().is_err_and(|it| it.contains(part)),
                "{lines:?}: {policy:?}"
            ),
        }
    }
}

#[test]
fn local_access_needs_no_valid_configuration_and_has_all_peers() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let read = |lines: &[&str]| {
        fs::write(file.path(), lines.concat()).unwrap();
        LocalAccess::read(file.path()).unwrap()
    };
    assert_eq!(read(&[EXPOSED]).secret_file, None);
    let access = read(&[EXPOSED, SECRET, "peers = ['10.0.1.2:7400', '10.0.1.1']"]);
    assert_eq!(
        access.endpoints,
        ["10.0.1.1:7300", "10.0.1.2:7300"].map(|it| it.parse().unwrap())
    );
}

#[test]
fn insecure_makes_only_the_tls_of_the_secret_optional() {
    let files = Files::new();
    let modes = |lines: &[&str]| {
        let config = files.load(&lines.concat()).unwrap();
        [config.tls().client(), config.tls().peer()].map(TlsConfig::mode)
    };
    assert_eq!(modes(&[SECRET]), [TlsMode::Required; 2]);
    assert_eq!(modes(&[SECRET, INSECURE]), [TlsMode::Optional; 2]);
    assert_eq!(
        modes(&[SECRET, INSECURE, CLIENT]),
        [TlsMode::Required, TlsMode::Optional]
    );
}

#[test]
fn derived_certificate_has_all_names_of_the_member() {
    let lines = [
        SECRET,
        EXPOSED,
        "advertise_client = 'node-1'\ntls_names = ['registry.example.com']",
    ];
    let config = Files::new().load(&lines.concat()).unwrap();
    let names = config.tls().secret().unwrap().names();
    assert_eq!(
        names.join(" "),
        "10.0.1.1 127.0.0.1 ::1 cluster.quorate localhost node-1 registry.example.com"
    );
}

#[test]
fn tls_is_required_by_default_if_there_is_a_certificate() {
    let files = Files::new();
    let modes = |lines: &str| {
        let config = files.load(lines).unwrap();
        (config.tls().client().mode(), config.tls().peer().mode())
    };
    assert_eq!(modes(""), (TlsMode::Off, TlsMode::Off));
    assert_eq!(modes(CLIENT), (TlsMode::Required, TlsMode::Off));
    let peer = format!("{PEER}peer_tls_client_ca_file = \"DIR/ca.crt\"\n");
    assert_eq!(modes(&peer), (TlsMode::Off, TlsMode::Required));
    let optional = format!("{CLIENT}{peer}tls_mode = \"off\"\npeer_tls_mode = \"optional\"\n");
    assert_eq!(modes(&optional), (TlsMode::Off, TlsMode::Optional));
}

#[test]
fn incomplete_tls_settings_are_rejected() {
    let files = Files::new();
    files.assert_rejected(
        "tls_mode = \"on\"\n",
        "tls_mode in file FILE: \"on\" is not a mode: use off, optional or required",
    );
    files.assert_rejected(
        "tls_mode = \"optional\"\n",
        "tls_mode in file FILE requires tls_cert_file, which is not set",
    );
    files.assert_rejected(
        "tls_cert_file = \"DIR/server.crt\"\n",
        "tls_cert_file in file FILE requires tls_key_file, which is not set",
    );
    files.assert_rejected(
        "tls_client_ca_file = \"DIR/ca.crt\"\n",
        "tls_client_ca_file in file FILE requires tls_cert_file, which is not set",
    );
    files.assert_rejected(
        PEER,
        "peer_tls_cert_file in file FILE requires peer_tls_client_ca_file, which is not set",
    );
}

#[test]
fn unusable_certificate_files_are_rejected_with_key_and_path() {
    let files = Files::new();
    files.assert_rejected(
        "tls_cert_file = \"DIR/none.crt\"\ntls_key_file = \"DIR/server.key\"\n",
        "tls_cert_file in file FILE: DIR/none.crt: No such file or directory (os error 2)",
    );
    files.assert_rejected(
        "tls_cert_file = \"DIR/server.crt\"\ntls_key_file = \"DIR/ca.crt\"\n",
        "tls_key_file in file FILE: DIR/ca.crt: it contains no private key in PEM format (-----BEGIN PRIVATE \
         KEY-----)",
    );
    files.assert_rejected(
        "tls_cert_file = \"DIR/server.crt\"\ntls_key_file = \"DIR/peer.key\"\n",
        "tls_cert_file in file FILE: DIR/server.crt: the private key does not belong to the certificate (key: \
         DIR/peer.key)",
    );
    files.assert_rejected(
        &format!("{CLIENT}tls_client_ca_file = \"DIR/peer.key\"\n"),
        "tls_client_ca_file in file FILE: DIR/peer.key: it contains no certificate in PEM format (-----BEGIN \
         CERTIFICATE-----)",
    );
}
