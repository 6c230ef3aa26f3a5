//! Names and other short texts. They are validated when they are created, immutable and cheap to clone.
//!
//! Texts of up to 15 bytes are stored inline, without an allocation. That speeds up applying a registration by a fifth.

use std::{fmt, str::FromStr};

use ecow::EcoString;
use serde::{Deserialize, Serialize};

use crate::{FeatureLevel, InvalidValue, keys, limits};

/// Validation rule of a text type.
struct Rule {
    len_min: usize,
    /// In bytes. These are characters if only ASCII is allowed.
    len_max: usize,
    allows: fn(char) -> bool,
    /// Description of the allowed characters, for messages.
    alphabet: &'static str,
}

/// The lowest valid name in sort order.
const LOWEST: &str = "-";

const NAME: Rule = Rule {
    len_min: 1,
    len_max: limits::NAME_LEN_MAX,
    allows: |c| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-'),
    alphabet: "characters of A-Z a-z 0-9 . _ -",
};

/// Includes `host:port`, which many programs use as the id of an instance.
const INSTANCE_ID: Rule = Rule {
    allows: |c| (NAME.allows)(c) || c == ':',
    alphabet: "characters of A-Z a-z 0-9 . _ - :",
    ..NAME
};

const SHORT_NAME: Rule = Rule {
    len_max: limits::SHORT_NAME_LEN_MAX,
    ..NAME
};

const OWNER: Rule = Rule {
    len_min: 1,
    len_max: limits::OWNER_LEN_MAX,
    allows: |c| !c.is_control(),
    alphabet: "bytes of UTF-8 without control characters",
};

const TAG: Rule = Rule {
    len_max: limits::LARGE_TAG_LEN_MAX,
    ..OWNER
};

const REASON: Rule = Rule {
    len_max: limits::OVERRIDE_REASON_LEN_MAX,
    ..OWNER
};

const DESCRIPTION: Rule = Rule { len_min: 0, ..REASON };

const VERSION: Rule = Rule {
    len_min: 1,
    len_max: limits::VERSION_LEN_MAX,
    allows: |c| c.is_ascii_graphic(),
    alphabet: "printable ASCII characters without spaces",
};

const METADATA_KEY: Rule = Rule {
    len_min: 1,
    len_max: limits::METADATA_KEY_LEN_MAX,
    allows: |c| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | '/' | ':'),
    alphabet: "characters of A-Z a-z 0-9 . _ - / :",
};

const METADATA_VALUE: Rule = Rule {
    len_min: 0,
    len_max: limits::LARGE_METADATA_VALUE_LEN_MAX,
    allows: |c| !c.is_control() || matches!(c, '\t' | '\n'),
    alphabet: "bytes of UTF-8 without control characters other than tab and newline",
};

const OUTPUT: Rule = Rule {
    len_max: limits::CHECK_OUTPUT_LEN_MAX,
    ..METADATA_VALUE
};

const PROBE_PATH: Rule = Rule {
    len_min: 1,
    len_max: limits::PROBE_PATH_LEN_MAX,
    allows: |c| c.is_ascii_graphic() && c != '#',
    alphabet: "printable ASCII characters without spaces and #",
};

const HEADER_NAME: Rule = Rule {
    len_min: 1,
    len_max: limits::PROBE_HEADER_NAME_LEN_MAX,
    allows: |c| c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c),
    alphabet: "characters of A-Z a-z 0-9 ! # $ % & ' * + - . ^ _ ` | ~",
};

const HEADER_VALUE: Rule = Rule {
    len_min: 0,
    len_max: limits::PROBE_HEADER_VALUE_LEN_MAX,
    allows: |c| c.is_ascii_graphic() || c == ' ',
    alphabet: "printable ASCII characters",
};

const BODY_TEXT: Rule = Rule {
    len_min: 1,
    len_max: limits::PROBE_BODY_TEXT_LEN_MAX,
    allows: |c| c != '\0',
    alphabet: "bytes of UTF-8 without NUL",
};

const REQUEST_BODY: Rule = Rule {
    len_max: limits::PROBE_REQUEST_BODY_LEN_MAX,
    ..BODY_TEXT
};

const GRPC_SERVICE: Rule = Rule {
    len_max: limits::PROBE_GRPC_SERVICE_LEN_MAX,
    ..VERSION
};

const CA_PEM: Rule = Rule {
    len_min: 1,
    len_max: limits::PROBE_CA_LEN_MAX,
    allows: |c| c.is_ascii_graphic() || matches!(c, ' ' | '\t' | '\r' | '\n'),
    alphabet: "characters of PEM",
};

const KEY: Rule = Rule {
    len_max: keys::limits::KEY_LEN_MAX,
    ..BODY_TEXT
};

const KEY_PREFIX: Rule = Rule { len_min: 0, ..KEY };

const COMMENT: Rule = Rule {
    len_max: keys::limits::COMMENT_LEN_MAX,
    ..DESCRIPTION
};

impl Rule {
    /// Inlined, so that the compiler also inlines `allows` into the loop.
    #[expect(
        clippy::inline_always,
        reason = "otherwise the compiler calls it, and `allows` for each character"
    )]
    #[inline(always)]
    fn check(&self, what: &'static str, text: &str) -> Result<(), InvalidValue> {
        if text.len() < self.len_min {
            return Err(self.error(what, format_args!("it is empty")));
        }
        if text.len() > self.len_max {
            return Err(self.error(what, format_args!("it is {} bytes long", text.len())));
        }
        match text.chars().find(|c| !(self.allows)(*c)) {
            Some(found) => Err(self.error(what, format_args!("it contains {found:?}"))),
            None => Ok(()),
        }
    }

    #[cold]
    fn error(&self, what: &'static str, found: fmt::Arguments<'_>) -> InvalidValue {
        let Self {
            len_min,
            len_max,
            alphabet,
            ..
        } = self;
        InvalidValue::new(what, format!("{found}; allowed are {len_min}–{len_max} {alphabet}"))
    }
}

/// Replaces `own` with a clone of `other` if they are equal, so that both share their memory. Short texts are stored
/// inline: there is nothing to share.
pub(crate) fn share<T: AsRef<str> + Clone>(own: &mut T, other: &T) {
    let text = own.as_ref();
    if text.len() > EcoString::INLINE_LIMIT && text == other.as_ref() {
        other.clone_into(own);
    }
}

/// Like [`share`], for optional texts.
pub(crate) fn share_optional<T: AsRef<str> + Clone>(own: Option<&mut T>, other: Option<&T>) {
    if let (Some(own), Some(other)) = (own, other) {
        share(own, other);
    }
}

/// Declares a text type with a [`Rule`].
macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $what:literal, $rule:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(try_from = "EcoString", into = "EcoString")]
        pub struct $name(EcoString);

        impl $name {
            /// The text.
            #[inline]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl TryFrom<EcoString> for $name {
            type Error = InvalidValue;

            fn try_from(text: EcoString) -> Result<Self, InvalidValue> {
                $rule.check($what, &text)?;
                Ok(Self(text))
            }
        }

        impl TryFrom<&str> for $name {
            type Error = InvalidValue;

            fn try_from(text: &str) -> Result<Self, InvalidValue> {
                $rule.check($what, text)?;
                Ok(Self(text.into()))
            }
        }

        impl TryFrom<String> for $name {
            type Error = InvalidValue;

            fn try_from(text: String) -> Result<Self, InvalidValue> {
                Self::try_from(text.as_str())
            }
        }

        impl FromStr for $name {
            type Err = InvalidValue;

            fn from_str(text: &str) -> Result<Self, InvalidValue> {
                Self::try_from(text)
            }
        }

        impl From<$name> for EcoString {
            fn from(name: $name) -> Self {
                name.0
            }
        }

        impl From<$name> for String {
            fn from(name: $name) -> Self {
                name.0.into()
            }
        }

        impl AsRef<str> for $name {
            #[inline]
            fn as_ref(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&self.0)
            }
        }
    };
}

name! {
    /// Name of a namespace: a separate scope of service names. The default is "default".
    NamespaceName, "namespace name", NAME
}

name! {
    /// The name of a service within its namespace.
    ServiceName, "service name", NAME
}

name! {
    /// Prefix of service names.
    NamePrefix, "prefix of names", NAME
}

name! {
    /// The id of an instance within its service.
    InstanceId, "instance id", INSTANCE_ID
}

name! {
    /// Name of a zone: a failure domain, for example a data centre.
    ZoneName, "zone name", SHORT_NAME
}

name! {
    /// Name of a region: a group of zones.
    RegionName, "region name", SHORT_NAME
}

name! {
    /// Protocol of an endpoint, for example "grpc" or "http".
    ProtocolName, "protocol name", SHORT_NAME
}

name! {
    /// Owner of registrations, for example the name of a pod. Opaque, and the same after a restart.
    Owner, "owner", OWNER
}

name! {
    /// Version of the software of an instance, often but not necessarily a semantic version.
    Version, "version", VERSION
}

name! {
    /// A tag of an instance.
    Tag, "tag", TAG
}

name! {
    /// Why an operator set an override.
    OverrideReason, "reason of an override", REASON
}

name! {
    /// Name of a role.
    RoleName, "role name", SHORT_NAME
}

name! {
    /// Name of an issuer of JWTs.
    IssuerName, "issuer name", SHORT_NAME
}

name! {
    /// The name of a person or a workload at its issuer.
    Subject, "subject", REASON
}

name! {
    /// Name of a set of files for `quorate apply`.
    SourceName, "source name", SHORT_NAME
}

name! {
    /// Note about a token for operators. May be empty.
    TokenDescription, "description of a token", DESCRIPTION
}

name! {
    /// Key of a metadata entry.
    MetadataKey, "metadata key", METADATA_KEY
}

name! {
    /// Value of a metadata entry. May be empty.
    MetadataValue, "metadata value", METADATA_VALUE
}

name! {
    /// The name of a check within its instance.
    CheckName, "check name", SHORT_NAME
}

name! {
    /// Output of a check when its health last changed. May be empty.
    CheckOutput, "output of a check", OUTPUT
}

name! {
    /// Path and query of an HTTP probe. Starts with a slash if it is part of a probe.
    ProbePath, "path of a probe", PROBE_PATH
}

name! {
    /// Name of a header of an HTTP probe.
    HeaderName, "header name", HEADER_NAME
}

name! {
    /// Value of a header of an HTTP probe. May be empty.
    HeaderValue, "header value", HEADER_VALUE
}

name! {
    /// Text that an HTTP probe expects in the body of the response.
    BodyText, "text of a body", BODY_TEXT
}

name! {
    /// Method of the request of an HTTP probe.
    RequestMethod, "method of a probe", HEADER_NAME
}

name! {
    /// Body of the request of an HTTP probe.
    RequestBody, "body of a probe", REQUEST_BODY
}

name! {
    /// Service name in the request of a gRPC probe.
    GrpcServiceName, "gRPC service name", GRPC_SERVICE
}

name! {
    /// Certificates in PEM. They are parsed only when they are used.
    CaPem, "certificates", CA_PEM
}

name! {
    /// The name of a key within its namespace. It is never normalized, and a slash is an ordinary character.
    KeyName, "key", KEY
}

name! {
    /// The beginning of the names of keys. The empty prefix stands for all keys.
    #[derive(Default)]
    KeyPrefix, "prefix of keys", KEY_PREFIX
}

name! {
    /// Why keys were changed. May be empty.
    #[derive(Default)]
    Comment, "comment", COMMENT
}

// === impl KeyPrefix ===

impl KeyPrefix {
    /// The lowest key in sort order that has this prefix.
    pub(crate) fn lowest_key(&self) -> KeyName {
        KeyName(if self.0.is_empty() {
            "\u{1}".into()
        } else {
            self.0.clone()
        })
    }
}

// === impl CheckOutput ===

impl CheckOutput {
    /// Truncates `text` to the maximum length, and replaces characters that are not allowed with spaces. Needed because
    /// probed services can return any text.
    #[must_use]
    pub fn from_lossy(text: &str) -> Self {
        let mut fits = String::new();
        for character in text.chars() {
            let character = if (OUTPUT.allows)(character) { character } else { ' ' };
            if fits.len() + character.len_utf8() > OUTPUT.len_max {
                break;
            }
            fits.push(character);
        }
        Self(fits.into())
    }

    /// The output of a check that was not reported within its TTL, and had the output `last`. The state machine stores
    /// this text, so it must never change.
    #[must_use]
    pub fn expired(last: &str) -> Self {
        const EXPIRED: &str = "TTL expired";
        match last {
            "" => Self(EXPIRED.into()),
            _ if last.starts_with(EXPIRED) => Self::from_lossy(last),
            _ => Self::from_lossy(&format!("{EXPIRED} (last output before timeout follows): {last}")),
        }
    }
}

impl Default for CheckOutput {
    fn default() -> Self {
        Self("".into())
    }
}

// === impl ProbePath ===

impl Default for ProbePath {
    fn default() -> Self {
        Self("/".into())
    }
}

// === impl NamespaceName ===

impl NamespaceName {
    pub(crate) const DEFAULT: &str = "default";

    /// The lowest name in sort order, where a scan of all namespaces starts.
    #[must_use]
    pub fn lowest() -> Self {
        Self(LOWEST.into())
    }
}

impl Default for NamespaceName {
    fn default() -> Self {
        Self(Self::DEFAULT.into())
    }
}

// === impl RoleName ===

impl RoleName {
    /// The name of the built-in role that allows everything.
    #[must_use]
    pub fn admin() -> Self {
        Self("admin".into())
    }
}

// === impl ServiceName ===

impl ServiceName {
    /// The lowest name in sort order, where a scan of a namespace starts.
    #[must_use]
    pub fn lowest() -> Self {
        Self(LOWEST.into())
    }
}

// === impl InstanceId ===

impl InstanceId {
    /// The lowest feature level at which an instance can have this id: 1 if it has a colon.
    pub fn required_level(&self) -> FeatureLevel {
        if self.0.contains(':') {
            FeatureLevel::new(1)
        } else {
            FeatureLevel::ZERO
        }
    }

    /// The lowest id in sort order, where a scan of a service starts.
    #[must_use]
    pub fn lowest() -> Self {
        Self(LOWEST.into())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn names_over_128_characters_are_rejected() {
        assert!(ServiceName::try_from("").is_err());
        for len in [1, 127, 128] {
            assert!(ServiceName::try_from("a".repeat(len)).is_ok(), "{len}");
            assert!(NamespaceName::try_from("a".repeat(len)).is_ok(), "{len}");
            assert!(InstanceId::try_from("a".repeat(len)).is_ok(), "{len}");
            assert!(MetadataKey::try_from("a".repeat(len)).is_ok(), "{len}");
            assert!(Version::try_from("1".repeat(len)).is_ok(), "{len}");
        }
        let long = "a".repeat(129);
        assert!(ServiceName::try_from(long.as_str()).is_err());
        assert!(NamespaceName::try_from(long.as_str()).is_err());
        assert!(InstanceId::try_from(long.as_str()).is_err());
        assert!(MetadataKey::try_from(long.as_str()).is_err());
        assert!(Version::try_from(long.as_str()).is_err());
    }

    #[test]
    fn short_names_and_owners_over_64_characters_are_rejected() {
        for len in [1, 64] {
            assert!(ZoneName::try_from("z".repeat(len)).is_ok(), "{len}");
            assert!(RegionName::try_from("z".repeat(len)).is_ok(), "{len}");
            assert!(ProtocolName::try_from("z".repeat(len)).is_ok(), "{len}");
            assert!(Owner::try_from("z".repeat(len)).is_ok(), "{len}");
        }
        for len in [0, 65] {
            assert!(ZoneName::try_from("z".repeat(len)).is_err(), "{len}");
            assert!(RegionName::try_from("z".repeat(len)).is_err(), "{len}");
            assert!(ProtocolName::try_from("z".repeat(len)).is_err(), "{len}");
            assert!(Owner::try_from("z".repeat(len)).is_err(), "{len}");
        }
    }

    #[test]
    fn length_of_owners_tags_and_reasons_is_in_bytes() {
        assert!(Owner::try_from("é".repeat(32)).is_ok());
        assert!(Owner::try_from("é".repeat(33)).is_err());
        assert!(Tag::try_from("é".repeat(2_048)).is_ok());
        assert!(Tag::try_from("é".repeat(2_048) + "e").is_err());
        assert!(Tag::try_from("").is_err());
        assert!(OverrideReason::try_from("é".repeat(128)).is_ok());
        assert!(OverrideReason::try_from("é".repeat(128) + "e").is_err());
        assert!(OverrideReason::try_from("").is_err());
    }

    #[test]
    fn metadata_value_may_be_empty_or_have_several_lines() {
        for fine in ["", "a\tb\nc", "ü = ☃"] {
            assert!(MetadataValue::try_from(fine).is_ok(), "{fine:?}");
        }
        for bad in ["\0", "a\rb", "\u{7f}", "\u{85}"] {
            assert!(MetadataValue::try_from(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn disallowed_characters_are_rejected() {
        for bad in ["a b", "a/b", "ä", "a\n", "a\0", " ", "a:b", "*"] {
            assert!(ServiceName::try_from(bad).is_err(), "{bad:?}");
        }
        for bad in ["1 0", "1\t", "é"] {
            assert!(Version::try_from(bad).is_err(), "{bad:?}");
        }
        for bad in ["a=b", "!a", "a b", "a\u{e9}"] {
            assert!(MetadataKey::try_from(bad).is_err(), "{bad:?}");
        }
        assert!(MetadataKey::try_from("k8s.io/zone:a-b_c").is_ok());
        assert!(Owner::try_from("a\nb").is_err());
        assert!(Tag::try_from("a\tb").is_err());
    }

    #[test]
    fn error_message_contains_the_allowed_characters() {
        let message = ServiceName::try_from("a/b").unwrap_err().to_string();
        assert_eq!(
            message,
            "invalid service name: it contains '/'; allowed are 1–128 characters of A-Z a-z 0-9 . _ -"
        );
    }

    #[test]
    fn from_lossy_truncates_and_replaces_characters() {
        assert_eq!(CheckOutput::from_lossy("a\0b\u{85}c\td").as_str(), "a b c\td");
        let long = CheckOutput::from_lossy(&"é".repeat(129));
        assert_eq!(long.as_str(), "é".repeat(128));
        assert_eq!(
            CheckOutput::from_lossy(&format!("a{}", "é".repeat(128))).as_str().len(),
            255
        );
        assert!(CheckOutput::try_from("é".repeat(129)).is_err());
        assert_eq!(CheckOutput::default().as_str(), "");
    }

    #[test]
    fn probe_texts_cannot_contain_line_breaks() {
        for bad in ["/a b", "/a\r\n", "/#a", "/ä", ""] {
            assert!(ProbePath::try_from(bad).is_err(), "{bad:?}");
        }
        for bad in ["a b", "a:", "a\r\nb", "ä", ""] {
            assert!(HeaderName::try_from(bad).is_err(), "{bad:?}");
        }
        for bad in ["a\r\nb", "a\0", "ä"] {
            assert!(HeaderValue::try_from(bad).is_err(), "{bad:?}");
        }
        assert!(HeaderValue::try_from("").is_ok() && HeaderName::try_from("X-A").is_ok());
        assert!(ProbePath::try_from("/a?b=c&d=%20").is_ok());
    }

    proptest! {
        #[test]
        fn from_lossy_always_returns_a_valid_output(text in any::<String>()) {
            let output = CheckOutput::from_lossy(&text);
            prop_assert_eq!(CheckOutput::try_from(output.as_str()), Ok(output.clone()));
        }

        #[test]
        fn lowest_name_sorts_first(name in "[A-Za-z0-9._-]{1,8}") {
            prop_assert!(ServiceName::lowest() <= ServiceName::try_from(name).unwrap());
        }

        #[test]
        fn parsed_name_is_the_original_text(text in any::<String>()) {
            if let Ok(name) = ServiceName::try_from(text.as_str()) {
                prop_assert_eq!(name.as_str(), text);
            }
        }
    }
}
