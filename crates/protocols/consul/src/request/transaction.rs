//! The body of `PUT /v1/txn`.

use base64::{
    DecodeError, Engine as _, alphabet,
    engine::{GeneralPurpose, general_purpose::PAD},
};
use http::StatusCode;
use quorate_model::{
    Revision,
    keys::{ConsulSessionId, Value, limits::VALUE_LEN_MAX},
};
use quorate_state::{Content, KeyVerb, Verb, Verbs};
use serde_json::Value as Json;

use super::{fields::Fields, session};
use crate::refusal::Refusal;

/// As lenient as the decoder of Go.
const BASE64: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));

/// The verbs that make a transaction a write.
const WRITES: [&str; 7] = ["set", "cas", "lock", "unlock", "delete", "delete-cas", "delete-tree"];

/// The characters of a verb or a session that an error repeats.
const REPEATED_LEN_MAX: usize = 100;

/// A transaction that is well-formed.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    pub(crate) operations: Vec<Operation>,
    /// The operations that fail in any state, each with its position and its error.
    pub(crate) invalid: Vec<(usize, String)>,
    pub(crate) writes: bool,
}

/// An operation that the state machine has to judge.
#[derive(Debug)]
pub(crate) struct Operation {
    pub(crate) position: usize,
    pub(crate) verb: Verb,
    /// As the client has written it, for errors.
    pub(crate) session: String,
}

/// The fields of an operation.
struct Parts {
    verb: String,
    key: String,
    content: Content,
    index: Revision,
    session: String,
}

// === impl Transaction ===

impl Transaction {
    pub(crate) fn parse(body: &[u8]) -> Result<Self, Refusal> {
        let all = Self::parts(body).map_err(|refusal| refusal.malformed_as("Failed to parse body"))?;
        let mut transaction = Self {
            writes: all.iter().any(|parts| WRITES.contains(&parts.verb.as_str())),
            ..Self::default()
        };
        // Consul reports missing keys before all other errors.
        let without_key = all
            .iter()
            .enumerate()
            .filter(|(_, it)| it.key.is_empty() && it.verb != "delete-tree");
        (transaction.invalid).extend(without_key.map(|(position, _)| (position, "Must provide key".to_owned())));
        if !transaction.invalid.is_empty() {
            return Ok(transaction);
        }
        for (position, parts) in all.into_iter().enumerate() {
            let session = parts.session.clone();
            match parts.into_verb() {
                Ok(verb) => transaction.operations.push(Operation {
                    position,
                    verb,
                    session,
                }),
                Err(problem) => transaction.invalid.push((position, problem)),
            }
        }
        Ok(transaction)
    }

    fn parts(body: &[u8]) -> Result<Vec<Parts>, Refusal> {
        let operations = Fields::parse_list(body, ("api.TxnOps", "api.TxnOp"))?;
        let count = operations.len();
        let max = Verbs::COUNT_MAX;
        if count > max {
            let text = format!("Transaction contains too many operations ({count} > {max})");
            return Err(Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, text));
        }
        let mut all = Vec::with_capacity(count);
        for mut operation in operations {
            operation.refuse(
                &["Node", "Service", "Check"],
                "operations on the catalog in transactions",
            )?;
            if operation.is_set("KV") {
                all.push(Parts::parse(operation.object("KV")?)?);
            }
            operation.ignore(&["KV"]);
            operation.finish()?;
        }
        Ok(all)
    }
}

// === impl Parts ===

impl Parts {
    fn parse(mut fields: Fields) -> Result<Self, Refusal> {
        let short = |text: String| text.chars().take(REPEATED_LEN_MAX).collect();
        let key = fields.text("Key")?;
        let value = bytes(fields.take("Value"))?;
        if value.len() > VALUE_LEN_MAX {
            let text = format!(
                "Value for key {key:?} is too large ({} > {VALUE_LEN_MAX} bytes)",
                value.len()
            );
            return Err(Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, text));
        }
        let parts = Self {
            verb: short(fields.text("Verb")?),
            key,
            content: Content {
                value: Value::new(value)?,
                flags: unsigned(&mut fields, "Flags")?,
            },
            index: Revision::new(unsigned(&mut fields, "Index")?),
            session: short(fields.text("Session")?),
        };
        for name in ["Namespace", "Partition"] {
            if !["", "default"].contains(&fields.text(name)?.as_str()) {
                return Err(Refusal::unsupported(&format!("the field {name}")));
            }
        }
        fields.finish()?;
        Ok(parts)
    }

    fn into_verb(self) -> Result<Verb, String> {
        // A text that is not an id differs from that of every holder.
        let holder = self.session.parse().unwrap_or(ConsulSessionId::NIL);
        let verb = match self.verb.as_str() {
            "get-tree" => return self.key.parse().map(Verb::GetTree).map_err(|error| format!("{error}")),
            "delete-tree" => {
                return self
                    .key
                    .parse()
                    .map(Verb::DeleteTree)
                    .map_err(|error| format!("{error}"));
            }
            "lock" | "unlock" if self.session.is_empty() => return Err(session::MISSING.to_owned()),
            "lock" => KeyVerb::Lock(self.content, session::id(&self.session)?),
            "unlock" => KeyVerb::Unlock(self.content, holder),
            "set" => KeyVerb::Set(self.content),
            "cas" => KeyVerb::Cas(self.content, self.index),
            "delete" => KeyVerb::Delete,
            "delete-cas" => KeyVerb::DeleteCas(self.index),
            "get" => KeyVerb::Get,
            "get-or-empty" => KeyVerb::GetOrEmpty,
            "check-index" => KeyVerb::CheckIndex(self.index),
            "check-session" => KeyVerb::CheckSession((!self.session.is_empty()).then_some(holder)),
            "check-not-exists" => KeyVerb::CheckNotExists,
            other => return Err(format!("unknown KV verb {other:?}")),
        };
        Ok(Verb::Key(self.key.parse().map_err(|error| format!("{error}"))?, verb))
    }
}

fn unsigned(fields: &mut Fields, name: &str) -> Result<u64, Refusal> {
    let Some(value) = fields.take(name) else { return Ok(0) };
    value.as_u64().ok_or_else(|| mismatch(&value, name, "uint64"))
}

/// A value in base64, or as a list of numbers: Go accepts both.
fn bytes(value: Option<Json>) -> Result<Vec<u8>, Refusal> {
    match value {
        None => Ok(Vec::new()),
        Some(Json::String(mut text)) => {
            if text.contains('\n') {
                text.retain(|c| c != '\n' && c != '\r');
            }
            let mut decoded = BASE64.decode(&text).map_err(|error| {
                let position = match error {
                    DecodeError::InvalidByte(position, _) | DecodeError::InvalidLastSymbol { offset: position, .. } => {
                        position
                    }
                    DecodeError::InvalidLength(_) | DecodeError::InvalidPadding => text.len() / 4 * 4,
                };
                Refusal::malformed(format!("illegal base64 data at input byte {position}"))
            })?;
            decoded.shrink_to_fit();
            Ok(decoded)
        }
        Some(Json::Array(numbers)) => {
            let byte = |number: &Json| number.as_u64().and_then(|number| u8::try_from(number).ok());
            (numbers
                .iter()
                .map(|it| byte(it).ok_or_else(|| mismatch(it, "Value", "uint8"))))
            .collect()
        }
        Some(other) => Err(mismatch(&other, "Value", "[]uint8")),
    }
}

/// Repeats no text, which may be a secret.
fn mismatch(found: &Json, name: &str, expected: &str) -> Refusal {
    let found = match found {
        Json::Number(number) if name != "Value" => format!("number {number}"),
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) | Json::Array(_) | Json::Object(_) => {
            super::fields::type_name(found).to_owned()
        }
    };
    Refusal::malformed(format!(
        "json: cannot unmarshal {found} into Go struct field KVTxnOp.KV.{name} of type {expected}"
    ))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_fuzz::Fuzz;
    use serde_json::json;

    use super::*;

    fn parse(body: &Json) -> Transaction {
        Transaction::parse(body.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn flags_keep_all_bits_and_values_are_base64_or_numbers() {
        for value in [json!("AP8=\n"), json!([0, 255])] {
            let set = json!({ "verb": "set", "key": "a", "value": value, "flags": u64::MAX - 1, "Session": null });
            let transaction = parse(&json!([{ "KV": set, "Node": null }]));
            let content = Content {
                value: Value::new(vec![0, 255]).unwrap(),
                flags: u64::MAX - 1,
            };
            let expected = Verb::Key("a".parse().unwrap(), KeyVerb::Set(content));
            assert_eq!((&transaction.operations[0].verb, transaction.writes), (&expected, true));
        }
    }

    #[test]
    fn invalid_operations_keep_the_positions_of_the_others() {
        let operation = |verb| json!({ "KV": { "Verb": verb, "Key": "a" } });
        let transaction = parse(&json!([operation("x"), operation("get"), operation("lock")]));
        let expected = [
            (0, "unknown KV verb \"x\"".to_owned()),
            (2, session::MISSING.to_owned()),
        ];
        assert_eq!(
            (transaction.operations[0].position, &transaction.invalid[..]),
            (1, &expected[..])
        );
    }

    #[test]
    fn damaged_transactions_do_not_panic() {
        let body = |key| format!(r#"[{{"KV": {{"Verb": "cas", "Key": "{key}", "Value": "dg==", "Index": 7}}}}]"#);
        let valid = "[a-z]{1,8}".prop_map(move |key: String| body(key).into_bytes());
        Fuzz::new("Transaction::parse", valid).decodes(|body| Transaction::parse(body).is_ok());
    }
}
