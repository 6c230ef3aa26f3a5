//! Filter expressions, such as `Service.Port == 80 and "blue" in Service.Tags`.

mod parse;
mod pattern;

use std::{cell::Cell, time::Duration};

use http::StatusCode;
use regex::Regex;
use serde_json::Value as Json;
use tokio::time::Instant;

use crate::refusal::Refusal;

pub(crate) use parse::boolean;

/// The time for the comparisons of one request: enough for a usual filter on a million objects.
const TIME_MAX: Duration = Duration::from_secs(2);

/// The filter of a request. When it has used up its time, no further object matches, and [`Filter::finish`] fails.
#[derive(Debug)]
pub(crate) struct Filter {
    /// Absent if every object matches.
    expression: Option<Expression>,
    time_left: Cell<Duration>,
}

#[derive(Debug, Clone)]
enum Expression {
    Or(Vec<Self>),
    And(Vec<Self>),
    Not(Box<Self>),
    Comparison(Comparison),
}

#[derive(Debug, Clone)]
struct Comparison {
    /// The names that lead to the value, such as `Service` and `Port`.
    path: Vec<String>,
    /// The value if the object omits the field; `null` for collections and their entries.
    default: Json,
    condition: Condition,
    is_negated: bool,
}

#[derive(Debug, Clone)]
enum Condition {
    /// The value is equal to this text.
    Equals(String),
    /// The value contains this text: as an element, as a key or as a part.
    Contains(String),
    IsEmpty,
    Matches(Regex),
}

// === impl Filter ===

impl Filter {
    /// Parses an expression about objects of this shape. The key of maps is empty there. Without an expression, every
    /// object matches.
    pub(crate) fn parse(expression: Option<&str>, shape: &Json) -> Result<Self, String> {
        Ok(Self {
            expression: expression.map(|text| parse::expression(text, shape)).transpose()?,
            time_left: Cell::new(TIME_MAX),
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.expression.is_none()
    }

    pub(crate) fn matches(&self, object: &Json) -> bool {
        let Some(expression) = &self.expression else {
            return true;
        };
        let until = Instant::now() + self.time_left.get();
        let matches = self.has_time() && expression.matches(object, until);
        self.time_left.set(until.duration_since(Instant::now()));
        matches
    }

    /// The objects that match.
    pub(crate) fn select(&self, objects: impl Iterator<Item = Json>) -> impl Iterator<Item = Json> {
        objects
            .take_while(|_| self.has_time())
            .filter(|object| self.matches(object))
    }

    /// Fails if not all objects were compared.
    pub(crate) fn finish(self) -> Result<(), Refusal> {
        if self.has_time() {
            return Ok(());
        }
        let seconds = TIME_MAX.as_secs();
        let text = format!("The filter takes more than {seconds} s: use fewer comparisons or simpler expressions");
        Err(Refusal::new(StatusCode::UNPROCESSABLE_ENTITY, text))
    }

    pub(crate) fn has_time(&self) -> bool {
        !self.time_left.get().is_zero()
    }
}

// === impl Expression ===

impl Expression {
    /// The result has no meaning after `until`.
    fn matches(&self, object: &Json, until: Instant) -> bool {
        match self {
            Self::Or(parts) => parts.iter().any(|part| part.matches(object, until)),
            Self::And(parts) => parts.iter().all(|part| part.matches(object, until)),
            Self::Not(negated) => !negated.matches(object, until),
            Self::Comparison(comparison) => {
                // Only a regular expression can take long for a single object.
                let is_late = matches!(comparison.condition, Condition::Matches(_)) && Instant::now() >= until;
                !is_late && comparison.holds(object, &comparison.path)
            }
        }
    }
}

// === impl Comparison ===

impl Comparison {
    /// Compares the value at `path`. Of a list of objects, one has to match, also with a negated operator.
    fn holds(&self, value: &Json, path: &[String]) -> bool {
        match (value, path) {
            (Json::Null, _) => self.condition.holds(&self.default) != self.is_negated,
            (_, []) => self.condition.holds(value) != self.is_negated,
            (Json::Array(elements), _) => elements.iter().any(|element| self.holds(element, path)),
            (_, [name, rest @ ..]) => self.holds(&value[name], rest),
        }
    }
}

// === impl Condition ===

impl Condition {
    fn holds(&self, value: &Json) -> bool {
        match self {
            Self::Equals(text) => equals(value, text),
            Self::Contains(text) => match value {
                Json::Array(elements) => elements.iter().any(|element| equals(element, text)),
                Json::Object(fields) => fields.contains_key(text),
                Json::String(value) => value.contains(text),
                Json::Null | Json::Bool(_) | Json::Number(_) => false,
            },
            Self::IsEmpty => match value {
                Json::Array(elements) => elements.is_empty(),
                Json::Object(fields) => fields.is_empty(),
                Json::String(text) => text.is_empty(),
                Json::Null => true,
                Json::Bool(_) | Json::Number(_) => false,
            },
            Self::Matches(pattern) => value.as_str().is_some_and(|text| pattern.is_match(text)),
        }
    }
}

fn equals(value: &Json, text: &str) -> bool {
    match value {
        Json::String(value) => value == text,
        Json::Number(number) => text.parse().ok() == number.as_i64(),
        Json::Bool(value) => boolean(text) == Some(*value),
        Json::Null | Json::Array(_) | Json::Object(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_fuzz::Fuzz;
    use serde_json::json;

    use super::*;

    /// The shape of objects. The key of maps is empty.
    fn shape() -> Json {
        json!({ "Port": 1, "Tags": [""], "Meta": { "": "" }, "Checks": [{ "Status": "" }], "Enabled": true, "ID": "" })
    }

    fn matches(expression: &str) -> bool {
        let object = json!({
            "Port": 80,
            "Tags": ["blue", "eu"],
            "Meta": { "version": "1.2", "a-b": "x" },
            "Checks": [{ "Status": "passing" }, { "Status": "critical" }],
            "Enabled": true,
            "ID": "web-1",
        });
        Filter::parse(Some(expression), &shape()).unwrap().matches(&object)
    }

    #[test]
    fn expressions_match_like_in_consul() {
        for (expression, expected) in [
            ("Port == 80", true),
            ("Port==81", false),
            ("Port != 81 and Enabled == true", true),
            ("Port == 81 or ID == web-1", true),
            ("Port == 81 or Port == 80 and ID == x", false),
            ("(Port == 81 or Port == 80) and ID == `web-1`", true),
            (r#""blue" in Tags"#, true),
            (r#""red" not in Tags"#, true),
            ("Tags contains eu", true),
            ("Tags not contains eu", false),
            ("Meta is not empty", true),
            ("Tags is empty", false),
            (r#"Meta.version == "1.2""#, true),
            (r#"Meta["a-b"] == x"#, true),
            ("version in Meta", true),
            ("Meta.other == x", false),
            (r#"Meta.other == """#, false),
            ("Meta.other != x", true),
            ("Checks.Status != passing", true),
            (r#"ID matches "^\\w+-\\d$""#, true),
            ("Checks.Status == critical", true),
            ("not Checks.Status == warning", true),
            (r#"ID matches "^web-[0-9]$""#, true),
            (r#"ID not matches "^api""#, true),
        ] {
            assert_eq!(matches(expression), expected, "{expression}");
        }
    }

    #[test]
    fn invalid_expressions_are_refused_with_the_reason() {
        let deep = "(".repeat(10_000);
        let (long, patterns) = (["Port == 1"; 300].join(" or "), ["ID matches a"; 9].join(" or "));
        for (expression, problem) in [
            ("Nope == 1", r#"Selector "Nope" is not valid"#),
            ("Port == x", r#"Failed to coerce value "x" for selector "Port""#),
            ("Port", "expected an operator"),
            ("Port == 1 Port", "unexpected"),
            ("Port == ", "expected a value"),
            (r#"ID matches "(""#, "regular expression"),
            (r#"ID == "x"#, "closing"),
            ("", "expected"),
            (&deep, "parentheses"),
            (&long, "comparisons"),
            (&patterns, "regular expressions"),
            ("Tags == a", r#"Invalid match operator "Equal" for selector "Tags""#),
            ("ID not a", "expected an operator"),
        ] {
            let error = Filter::parse(Some(expression), &shape()).unwrap_err();
            assert!(error.contains(problem), "{expression:.20}: {error}");
        }
    }

    #[test]
    fn filter_that_has_used_up_its_time_ends_the_list_and_fails() {
        let filter = Filter::parse(Some("Port == 80"), &shape()).unwrap();
        filter.time_left.set(Duration::from_millis(1));
        filter.select(std::iter::repeat(json!({ "Port": 80 }))).for_each(drop);
        assert_eq!(filter.finish().unwrap_err().code(), StatusCode::UNPROCESSABLE_ENTITY);
    }

    #[test]
    fn damaged_expressions_do_not_panic() {
        let valid = any::<u16>().prop_map(|port| format!("(Port == {port}) and \"x\" not in Tags").into_bytes());
        Fuzz::new("Filter::parse", valid).decodes(|bytes| {
            std::str::from_utf8(bytes).is_ok_and(|expression| Filter::parse(Some(expression), &shape()).is_ok())
        });
    }
}
