//! Reads UTF-8 text files as editors save them. Other encodings are rejected with advice.
//!
//! Also expands `~` in paths, and displays the paths of files with secrets, for which users may give the secret itself by
//! mistake.

pub mod hcl;

use std::{
    borrow::Cow,
    env,
    fs::File,
    io::{self, Read as _},
    path::{Path, PathBuf},
};

/// The maximum length of a file, in bytes: far more than the largest configuration or list of certificates. A path such
/// as `/dev/zero` must not fill the memory.
const LEN_MAX: u64 = 16 << 20;

/// The byte-order mark that some editors write at the start of a UTF-8 file.
const UTF_8_MARK: &[u8] = b"\xEF\xBB\xBF";

/// Parts of tokens and of private keys in PEM format.
const SECRET_MARKS: [&str; 2] = ["qrt_", "PRIVATE KEY"];

/// The minimum length of a secret without such a part: that of an administrator token.
const SECRET_LEN_MIN: usize = 32;

/// Whether a text contains a token of a cluster or a private key, so that no message may quote it.
pub fn contains_secret(text: &str) -> bool {
    SECRET_MARKS.iter().any(|mark| text.contains(mark))
}

/// The path of a file with a secret, for messages. If the value may be the secret itself, returns advice instead.
///
/// An administrator token can be any text of some length. So a long value counts as a path only if it begins with a
/// directory that exists.
pub fn display_path(path: &Path) -> Cow<'_, str> {
    let text = path.to_string_lossy();
    let is_in_directory = || path.ancestors().any(|above| above.parent().is_some() && above.is_dir());
    let may_be_secret = contains_secret(&text) || (text.len() >= SECRET_LEN_MIN && !is_in_directory());
    if may_be_secret && !path.exists() {
        return "(not shown: the value looks like a secret; write the secret to a file, and give the path of that file)"
            .into();
    }
    text
}

/// Replaces `~` at the start of a path with the home directory. Shells do not in files, in quotes, or after `--flag=`.
///
/// A path that exists as it is written stays unchanged: a directory with the name `~` may hold the data of a member.
pub fn expand_home(path: impl Into<PathBuf>) -> PathBuf {
    let path = path.into();
    match (path.strip_prefix("~"), env::home_dir()) {
        (Ok(rest), Some(home)) if !path.exists() => home.join(rest),
        _ => path,
    }
}

/// Reads a file that may be binary.
pub fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(LEN_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > LEN_MAX {
        return Err(refused(format!("it is longer than {} MiB", LEN_MAX >> 20)));
    }
    Ok(bytes)
}

/// Reads a UTF-8 text file, without its byte-order mark if it has one.
pub fn read_text(path: &Path) -> io::Result<String> {
    decode_text(&read_bytes(path)?).map(str::to_owned)
}

/// The text in the contents of a file, as [`read_text`] returns it.
pub fn decode_text(bytes: &[u8]) -> io::Result<&str> {
    let bytes = bytes.strip_prefix(UTF_8_MARK).unwrap_or(bytes);
    if is_utf_16(bytes) {
        return Err(refused("it is UTF-16 text; save it as UTF-8".to_owned()));
    }
    if is_der(bytes) {
        let advice = "convert it to PEM with `openssl x509 -inform DER`, or `openssl pkey -inform DER` for a key";
        return Err(refused(format!("it is in the binary format DER; {advice}")));
    }
    if bytes.contains(&0) {
        return Err(refused("it contains binary data, not text".to_owned()));
    }
    str::from_utf8(bytes).map_err(|_| {
        let valid = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        let line = valid.matches('\n').count() + 1;
        refused(format!("line {line} is not valid UTF-8; save it as UTF-8"))
    })
}

/// Whether the contents of a file begin with an ASN.1 sequence, as certificates and keys in DER do. No text begins so.
pub fn is_der(bytes: &[u8]) -> bool {
    // Ed25519 keys are so short that their length is printable; their version follows.
    matches!(bytes, [0x30, 0x80..=0x83, ..] | [0x30, _, 0x02, 0x01, ..])
}

fn refused(problem: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem)
}

/// UTF-16 without a byte-order mark is detected by its first characters, which are ASCII with a zero byte each.
fn is_utf_16(bytes: &[u8]) -> bool {
    matches!(
        bytes,
        [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..] | [1..=127, 0, 1..=127, 0, ..] | [0, 1..=127, 0, 1..=127, ..]
    )
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn read_back(bytes: &[u8]) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), bytes).unwrap();
        read_text(file.path()).map_err(|error| error.to_string())
    }

    #[test]
    fn byte_order_mark_is_removed() {
        assert_eq!(read_back(b"\xEF\xBB\xBFa = 1\r\n"), Ok("a = 1\r\n".to_owned()));
    }

    #[test]
    fn other_encodings_are_rejected_with_advice() {
        let utf_16: Vec<u8> = "a = 1\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let marked = [b"\xFF\xFE".as_slice(), &utf_16].concat();
        for bytes in [&utf_16, &marked] {
            assert_eq!(read_back(bytes), Err("it is UTF-16 text; save it as UTF-8".to_owned()));
        }
        let latin_1 = b"a = 1\nb = \"\xE9\"\n";
        assert_eq!(
            read_back(latin_1),
            Err("line 2 is not valid UTF-8; save it as UTF-8".to_owned())
        );
    }

    #[test]
    fn secret_in_place_of_a_path_is_not_displayed() {
        for secret in [
            "qrt_0123456789ab_s3cret",
            "./qrt_0123456789ab_s3cret",
            "s3cret0123456789abcdef0123456789",
            "/s3cret/base64+0123456789abcdef0123456789ab=",
            "-----BEGIN PRIVATE KEY-----\ns3cret\n-----END PRIVATE KEY-----",
        ] {
            let shown = display_path(Path::new(secret));
            assert!(!shown.contains("s3cret") && shown.contains("give the path"), "{shown}");
        }
        let directory = tempfile::tempdir().unwrap();
        let existing = directory.path().join("qrt_token");
        fs::write(&existing, "").unwrap();
        let missing = directory.path().join("secrets/of/the/application/payments.token");
        for path in [&existing, &missing, Path::new("payments.token")] {
            assert_eq!(display_path(path), path.to_str().unwrap());
        }
    }

    #[test]
    fn endless_file_is_rejected() {
        let error = read_text(Path::new("/dev/zero")).unwrap_err().to_string();
        assert_eq!(error, "it is longer than 16 MiB");
    }

    #[test]
    fn binary_file_is_not_called_utf_16() {
        assert!(read_back(b"\x30\x82\x01\x00\x30").unwrap_err().contains("-inform DER"));
        assert_eq!(
            read_back(b"\x7FELF\x02\x01\x01\x00"),
            Err("it contains binary data, not text".to_owned())
        );
    }

    #[test]
    fn only_a_leading_tilde_stands_for_the_home_directory() {
        let home = env::home_dir().unwrap();
        assert_eq!(expand_home("~/a/b"), home.join("a/b"));
        assert_eq!(expand_home("~"), home);
        for path in ["./~/a", "/~/a", "~a", "a~", ""] {
            assert_eq!(expand_home(path), Path::new(path));
        }
    }
}
