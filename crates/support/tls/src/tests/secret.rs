//! Files with the cluster secret, and the certificates that are derived from it.

use std::time::{Duration, SystemTime};

use rustls::pki_types::{CertificateDer, pem::PemObject as _};

use super::*;
use crate::secret::{CLUSTER_NAME, Port, Secrets};

const YEAR: Duration = Duration::from_hours(365 * 24);

fn line(digits: &str) -> String {
    digits.repeat(32) + "\n"
}

fn read(contents: &str) -> Result<Secrets, String> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("quorate.secret");
    fs::write(&path, contents).unwrap();
    Secrets::read(&path).map_err(|error| error.to_string())
}

fn secrets(lines: &[&str]) -> Secrets {
    read(&lines.iter().map(|digits| line(digits)).collect::<String>()).unwrap()
}

fn now() -> Duration {
    SystemTime::UNIX_EPOCH.elapsed().unwrap()
}

/// Connects two members, whose certificates were issued at these times.
async fn connect_peers(
    server: (&Secrets, Duration),
    client: (&Secrets, Duration),
) -> Result<Option<String>, (String, String)> {
    let parts = |(secrets, time): (&Secrets, Duration)| {
        let identity = secrets.issue(Port::Peer, vec![PEER_NAME.to_owned()], time).unwrap();
        (identity, secrets.roots(Port::Peer).unwrap())
    };
    let (identity, roots) = parts(server);
    let server = server_config(&identity, ClientCertificates::Peer(&roots)).unwrap();
    let (identity, roots) = parts(client);
    handshake(
        server,
        peer_client_config(&roots, &identity).unwrap(),
        peer_server_name(),
    )
    .await
}

/// The expected values were computed with other implementations of HKDF and P-256.
#[test]
fn derived_values_never_change() {
    let secrets = secrets(&["ab"]);
    assert_eq!(
        secrets.admin_token(),
        "qrt_admin_c28789de8339bd73191acbe087b13bea2c4a2e2c69ca304a730aa9b8803fce1c"
    );
    let pem = secrets.client_authorities();
    assert_eq!(pem, secrets.client_authorities());
    let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    assert_eq!(
        subject(&certificate).unwrap(),
        "Quorate client authority ba9f6b5c69213cc6"
    );
    let peer = secrets.issue(Port::Peer, Vec::new(), now()).unwrap();
    let (_, peer) = x509_parser::parse_x509_certificate(&peer.chain[0]).unwrap();
    assert_eq!(peer.issuer().to_string(), "CN=Quorate peer authority a476a6ae37119704");
}

#[test]
fn file_is_read_as_editors_save_it() {
    let expected = secrets(&["ab"]).admin_token();
    for contents in ["ab".repeat(32), format!("\u{feff}\r\n  {} \r\n\r\n", "AB".repeat(32))] {
        assert_eq!(read(&contents).unwrap().admin_token(), expected);
    }
    let generated = [(); 2].map(|()| read(&Secrets::generate_text().unwrap()).unwrap().admin_token());
    assert_ne!(generated[0], generated[1]);
}

#[test]
fn error_names_file_and_cause_but_not_the_secret() {
    for (contents, cause) in [
        ("\n".to_owned(), "the file is empty"),
        ("ab".repeat(31), "line 1 has 62 digits"),
        ("ab".repeat(64), "line 1 has 128 digits"),
        (line("ab") + "qrt_abababab", "line 2 is not a cluster secret"),
        (line("ab").repeat(3), "more than two secrets"),
    ] {
        let error = read(&contents).unwrap_err();
        assert!(error.contains("quorate.secret") && error.contains(cause), "{error}");
        assert!(!error.contains("ababab"), "{error}");
    }
    let missing = Secrets::read(Path::new("/none.secret")).unwrap_err().to_string();
    assert!(
        missing.starts_with("/none.secret: the file does not exist"),
        "{missing}"
    );
    let shown = format!("{:?}", secrets(&["ab"]));
    assert!(!shown.contains("171") && !shown.contains("ababab"), "{shown}");
}

#[tokio::test]
async fn members_connect_if_they_are_at_most_one_step_of_a_rotation_apart() {
    let steps = [&["01"][..], &["01", "02"], &["02", "01"], &["02"]].map(secrets);
    for (place, server) in steps.iter().enumerate() {
        for (other_place, client) in steps.iter().enumerate() {
            let connected = connect_peers((server, now()), (client, now())).await;
            assert_eq!(
                connected.is_ok(),
                place.abs_diff(other_place) <= 1,
                "{place} and {other_place}"
            );
        }
    }
}

#[tokio::test]
async fn members_with_wrong_clocks_connect() {
    let secrets = secrets(&["01"]);
    let connected = connect_peers((&secrets, Duration::ZERO), (&secrets, now() + 30 * YEAR));
    connected.await.unwrap();
}

#[tokio::test]
async fn only_the_cluster_name_gets_the_derived_certificate_beside_a_configured_one() {
    let secrets = secrets(&["01"]);
    let company = Authority::new("company");
    let names = [CLUSTER_NAME, "node-1"];
    let derived = secrets
        .issue(Port::Client, names.map(str::to_owned).to_vec(), now())
        .unwrap();
    let configs =
        [identity(&company.server(&names)), derived].map(|it| server_config(&it, ClientCertificates::Ignored).unwrap());
    let server = with_cluster_certificate(&configs[0], &configs[1]);
    for (roots, trusted_name) in [
        (secrets.roots(Port::Client).unwrap(), CLUSTER_NAME),
        (roots(&company), "node-1"),
    ] {
        for asked in names {
            let connected = handshake(Arc::clone(&server), client_config(&roots, None).unwrap(), name(asked)).await;
            assert_eq!(connected.is_ok(), asked == trusted_name, "{asked}: {connected:?}");
        }
    }
}
