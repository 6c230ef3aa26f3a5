//! Files with certificates and keys, in PEM or DER.

use std::path::Path;

use quorate_files::{decode_text, is_der, read_bytes};
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer,
    pem::{self, PemObject as _},
};
use x509_parser::{
    asn1_rs::{FromDer as _, Header},
    certificate::X509Certificate,
};

use crate::TlsError;

const ENCRYPTED: &str = "the private key is encrypted; decrypt it with `openssl pkey -in FILE -out NEW_FILE`";
const PKCS_7: &str = "it is a PKCS#7 bundle; convert it with `openssl pkcs7 -print_certs`";
const PKCS_12: &str = "it is a PKCS#12 archive; convert it with `openssl pkcs12 -nodes`";

/// The header of an encrypted key in the traditional format of OpenSSL.
const ENCRYPTED_HEADER: &str = "Proc-Type: 4,ENCRYPTED";

/// The encoded start of the identifiers of PKCS#5 and PKCS#12, which name the schemes that encrypt keys.
const PKCS_OID: &[u8] = b"\x2A\x86\x48\x86\xF7\x0D\x01";

/// Reads the certificates of a file, which contains at least one.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    read(path, der_certificates, certificates)
}

/// Reads the private key of a file.
pub(crate) fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    read(path, der_key, pem_key)
}

fn read<T>(
    path: &Path,
    from_der: fn(&[u8]) -> Result<T, String>,
    from_pem: fn(&str) -> Result<T, String>,
) -> Result<T, TlsError> {
    let parsed = match read_bytes(path) {
        Ok(bytes) if is_der(&bytes) => from_der(&bytes),
        Ok(bytes) => decode_text(&bytes)
            .map_err(|error| error.to_string())
            .and_then(from_pem),
        Err(error) => Err(error.to_string()),
    };
    parsed.map_err(|problem| file_error(path, problem))
}

/// The certificates of a PEM text, which contains at least one.
pub(crate) fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text.as_bytes()).collect();
    let problem = match all {
        Ok(all) if !all.is_empty() => return Ok(all),
        Err(_) if text.contains(ENCRYPTED_HEADER) => ENCRYPTED,
        Err(error) => return Err(format!("invalid PEM: {}", describe(&error))),
        Ok(_) if text.contains("BEGIN PKCS7") => PKCS_7,
        Ok(_) if text.contains("CERTIFICATE REQUEST") => {
            "it is a certificate request; use the certificate that an authority has issued for the request"
        }
        Ok(_) => "it contains no certificate in PEM format (-----BEGIN CERTIFICATE-----)",
    };
    Err(problem.to_owned())
}

fn der_certificates(mut bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let mut all = Vec::new();
    while !bytes.trim_ascii().is_empty() {
        let Ok((rest, _)) = X509Certificate::from_der(bytes) else {
            return Err(container(bytes)
                .unwrap_or("it is binary (DER), but no complete certificate")
                .to_owned());
        };
        all.push(bytes[..bytes.len() - rest.len()].to_vec().into());
        bytes = rest;
    }
    Ok(all)
}

fn pem_key(text: &str) -> Result<PrivateKeyDer<'static>, String> {
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| match error {
        _ if text.contains("ENCRYPTED PRIVATE KEY") || text.contains(ENCRYPTED_HEADER) => ENCRYPTED.to_owned(),
        pem::Error::NoItemsFound => "it contains no private key in PEM format (-----BEGIN PRIVATE KEY-----)".to_owned(),
        error => format!("invalid PEM: {}", describe(&error)),
    })
}

fn der_key(bytes: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    let problem = |_| {
        container(bytes)
            .unwrap_or("it is binary (DER), but no private key")
            .to_owned()
    };
    PrivateKeyDer::try_from(bytes.to_vec()).map_err(problem)
}

/// Advice for a DER file that encloses certificates or a key. Its first element tells the format.
fn container(bytes: &[u8]) -> Option<&'static str> {
    let (contents, _) = Header::from_der(bytes).ok()?;
    match contents {
        [0x02, 0x01, 0x03, ..] => Some(PKCS_12),
        [0x06, ..] => Some("it is a PKCS#7 bundle; convert it with `openssl pkcs7 -inform DER -print_certs`"),
        [0x30, _, 0x06, _, scheme @ ..] if scheme.starts_with(PKCS_OID) => Some(ENCRYPTED),
        _ => None,
    }
}

pub(crate) fn file_error(path: &Path, problem: String) -> TlsError {
    TlsError::File {
        path: path.to_owned(),
        problem,
    }
}

/// The error without the contents of the file, which may be secret.
fn describe(error: &pem::Error) -> &'static str {
    match error {
        pem::Error::MissingSectionEnd { .. } => "the line -----END …----- is missing",
        pem::Error::IllegalSectionStart { .. } => "a line -----BEGIN …----- is malformed",
        pem::Error::Base64Decode(_) => "the text between the markers is not base64",
        _ => "it cannot be decoded",
    }
}
