//! A request with everything that its handler needs.

use std::borrow::Cow;

use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use http::{
    HeaderMap, HeaderName,
    header::{ACCEPT, AUTHORIZATION, CONTENT_ENCODING, CONTENT_LENGTH},
    request::Parts,
};
use quorate_gateway::{Call, ReadBody, Reason, RequestBody, accepts_gzip};
use quorate_model::{InstanceKey, ServiceKey};

use crate::{
    Shared, document, names,
    refusal::Refusal,
    writer::{Encoding, Format},
};

/// The longest body, in bytes: enough for the most metadata with an escape for each character.
const BODY_LEN_MAX: usize = 64 << 10;

/// A request that the gateway has admitted.
#[derive(Debug)]
pub(crate) struct Request<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) call: &'a Call,
    pub(crate) head: &'a Parts,
    pub(crate) arguments: Arguments,
}

/// The variable parts of a path. Those that its route lacks are empty.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Arguments {
    /// The application or the VIP.
    pub(crate) name: String,
    pub(crate) id: String,
}

impl Request<'_> {
    /// The service of the application or the VIP in the path.
    pub(crate) fn service(&self) -> Result<ServiceKey, Refusal> {
        Ok(names::service(&self.arguments.name)?)
    }

    /// The instance in the path.
    pub(crate) fn instance(&self) -> Result<InstanceKey, Refusal> {
        Ok(names::instance(self.service()?, &self.arguments.id)?)
    }

    pub(crate) fn parameters(&self) -> form_urlencoded::Parse<'_> {
        form_urlencoded::parse(self.head.uri.query().unwrap_or_default().as_bytes())
    }

    /// The value of a parameter, unless it is empty.
    pub(crate) fn parameter(&self, name: &str) -> Option<Cow<'_, str>> {
        let found = self.parameters().find(|(key, value)| key == name && !value.is_empty());
        found.map(|(_, value)| value)
    }

    /// The encoding that the client has requested.
    pub(crate) fn encoding(&self) -> Encoding {
        let accepts_json = self.header(&ACCEPT).contains("json");
        Encoding {
            format: if accepts_json { Format::Json } else { Format::Xml },
            is_compressed: accepts_gzip(&self.head.headers),
        }
    }

    /// Reads a body in JSON or XML. The memory of its parsed form counts until the request ends.
    pub(crate) async fn body(&self, body: RequestBody) -> Result<ReadBody, Refusal> {
        let too_long = || {
            let text = format!("the body is longer than {BODY_LEN_MAX} bytes: send less metadata");
            Refusal::new(Reason::RequestTooLarge, text)
        };
        if !matches!(self.header(&CONTENT_ENCODING).as_str(), "" | "identity") {
            let text = "compressed bodies are not supported: send JSON or XML without Content-Encoding";
            return Err(Refusal::unsupported_body(text));
        }
        if (self.header(&CONTENT_LENGTH).parse()).is_ok_and(|len: usize| len > BODY_LEN_MAX) {
            return Err(too_long());
        }
        let body = match self.call.read(body).await {
            Ok(body) if body.bytes().len() <= BODY_LEN_MAX => body,
            Err(error) if error.reason() != Reason::RequestTooLarge => return Err(error.into()),
            Ok(_) | Err(_) => return Err(too_long()),
        };
        self.call.decode(document::memory(body.bytes())).await?;
        Ok(body)
    }

    /// All values of a header, in lower case.
    fn header(&self, name: &HeaderName) -> String {
        let values = self.head.headers.get_all(name).into_iter();
        let values: Vec<_> = values.map(|value| String::from_utf8_lossy(value.as_bytes())).collect();
        values.join(",").to_ascii_lowercase()
    }
}

/// The password of basic authentication, which is the token. None for other schemes, and if it is malformed.
pub(crate) fn password(headers: &HeaderMap) -> Option<String> {
    let (scheme, encoded) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let encoded = scheme.eq_ignore_ascii_case("basic").then_some(encoded)?;
    let decoded = STANDARD_NO_PAD.decode(encoded.trim().trim_end_matches('=')).ok()?;
    Some(str::from_utf8(&decoded).ok()?.split_once(':')?.1.to_owned())
}
