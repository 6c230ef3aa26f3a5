//! The cluster secret, and what is derived from it: the authority of the peers, the authority for clients, and the
//! administrator token.
//!
//! The derivation is HKDF-SHA256 with a label for each purpose. Members of all versions have to derive the same values.

mod authority;

use std::{
    fmt,
    io::ErrorKind,
    path::{Path, PathBuf},
    time::Duration,
};

use quorate_files::read_text;
use ring::{
    hkdf::{HKDF_SHA256, Salt},
    rand::{SecureRandom as _, SystemRandom},
};

use crate::{Identity, Roots, TlsError, files::file_error};
use authority::Authority;

/// The name for which every member with the secret has a certificate on its ports for clients.
pub const CLUSTER_NAME: &str = "cluster.quorate";

/// The length of a secret, and of each derived value, in bytes.
const LEN: usize = 32;

/// The old and the new secret of a rotation.
const SECRETS_MAX: usize = 2;

const SALT: &[u8] = b"quorate cluster secret";

const MISSING_ADVICE: &str =
    "copy the file from a member; only for a new cluster, create it with `quorate secret create`";

/// The secrets in a file. The first one issues certificates and tokens, and all are trusted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Secrets {
    file: PathBuf,
    first: Secret,
    second: Option<Secret>,
}

/// The port that a derived certificate is for. Each has an authority of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    /// The ports for clients.
    Client,
    /// The peer port, and connections to it.
    Peer,
}

#[derive(Clone, PartialEq, Eq)]
struct Secret([u8; LEN]);

// === impl Secrets ===

impl Secrets {
    /// The contents of a file with a new secret.
    pub fn generate_text() -> Result<String, TlsError> {
        let mut bytes = [0; LEN];
        let filled = SystemRandom::new().fill(&mut bytes);
        filled.map_err(|_| TlsError::Unusable("the system provides no random numbers".to_owned()))?;
        Ok(hex::encode(bytes) + "\n")
    }

    /// Reads a file with one secret on each line. An error contains no part of the file.
    pub fn read(path: &Path) -> Result<Self, TlsError> {
        let text = read_text(path).map_err(|error| match error.kind() {
            ErrorKind::NotFound => file_error(path, format!("the file does not exist: {MISSING_ADVICE}")),
            _ => file_error(path, error.to_string()),
        })?;
        let mut secrets = parse(&text).map_err(|problem| file_error(path, problem))?.into_iter();
        let first = secrets.next();
        Ok(Self {
            file: path.to_owned(),
            first: first.ok_or_else(|| file_error(path, format!("the file is empty: {MISSING_ADVICE}")))?,
            second: secrets.next(),
        })
    }

    /// The token that a command with these secrets presents.
    pub fn admin_token(&self) -> String {
        self.first.admin_token()
    }

    /// The token of the second secret, which a member accepts as well.
    pub fn second_admin_token(&self) -> Option<String> {
        self.second.as_ref().map(Secret::admin_token)
    }

    /// The certificates of the authorities that clients trust, in PEM. The same secrets always give the same text.
    pub fn client_authorities(&self) -> String {
        self.authorities(Port::Client)
    }

    /// The trusted authorities of a port.
    pub fn roots(&self, port: Port) -> Result<Roots, TlsError> {
        Roots::from_pem(&self.authorities(port))
    }

    /// Issues a certificate for `names`, with a new key. `now` is the time since the Unix epoch.
    pub fn issue(&self, port: Port, names: Vec<String>, now: Duration) -> Result<Identity, TlsError> {
        let issued = Authority::derive(&self.first, port).issue(names, now);
        let (certificate, key) = issued
            .map_err(|error| format!("cannot issue a certificate: {error}"))
            .map_err(TlsError::Unusable)?;
        Identity::issued(certificate, key, &self.file)
    }

    fn authorities(&self, port: Port) -> String {
        let all = [&self.first].into_iter().chain(&self.second);
        all.map(|secret| Authority::derive(secret, port).pem()).collect()
    }
}

fn parse(text: &str) -> Result<Vec<Secret>, String> {
    let mut secrets = Vec::new();
    for (index, line) in text.lines().map(str::trim).enumerate() {
        if line.is_empty() {
            continue;
        }
        if secrets.len() == SECRETS_MAX {
            return Err("the file has more than two secrets: keep only the old and the new one".to_owned());
        }
        let secret = Secret::parse(line).map_err(|problem| format!("line {} {problem}", index + 1))?;
        secrets.push(secret);
    }
    Ok(secrets)
}

// === impl Secret ===

impl Secret {
    fn parse(line: &str) -> Result<Self, String> {
        let digits = 2 * LEN;
        if !line.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(format!(
                "is not a cluster secret, which has {digits} hexadecimal digits: {MISSING_ADVICE}"
            ));
        }
        let mut bytes = [0; LEN];
        hex::decode_to_slice(line, &mut bytes).map_err(|_| {
            format!(
                "has {} digits, and a cluster secret has {digits}: copy it completely, on a line of its own",
                line.len()
            )
        })?;
        Ok(Self(bytes))
    }

    fn derive(&self, label: &str) -> [u8; LEN] {
        let mut derived = [0; LEN];
        let key = Salt::new(HKDF_SHA256, SALT).extract(&self.0);
        let info = [label.as_bytes()];
        let expanded = key.expand(&info, HKDF_SHA256).and_then(|it| it.fill(&mut derived));
        expanded.expect("the output has the length of the hash");
        derived
    }

    fn admin_token(&self) -> String {
        format!("qrt_admin_{}", hex::encode(self.derive("administrator token")))
    }
}

/// Hides the secret.
impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}
