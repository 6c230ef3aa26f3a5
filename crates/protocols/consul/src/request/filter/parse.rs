//! Parses filter expressions.

use serde_json::Value as Json;

use super::{Comparison, Condition, Expression, pattern::Patterns};

/// The deepest nesting. Each level needs space on the stack.
const DEPTH_MAX: usize = 32;

/// Comparisons in a filter. Each is evaluated for every object.
const COMPARISONS_MAX: usize = 256;

#[derive(Debug, Clone, PartialEq, Eq)]
enum Token {
    /// A text in quotes.
    Text(String),
    /// A selector, an operator or a value without quotes.
    Word(String),
    Symbol(&'static str),
}

/// The tokens that remain, in reverse order.
struct Parser<'a> {
    tokens: Vec<Token>,
    shape: &'a Json,
    depth: usize,
    comparisons: usize,
    patterns: Patterns,
}

/// The value of a boolean in Go.
pub(crate) fn boolean(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

/// Parses an expression about objects of this shape.
pub(super) fn expression(text: &str, shape: &Json) -> Result<Expression, String> {
    let mut tokens = tokens(text)?;
    tokens.reverse();
    let mut parser = Parser {
        tokens,
        shape,
        depth: 0,
        comparisons: 0,
        patterns: Patterns::default(),
    };
    let expression = parser.any_of()?;
    match parser.tokens.pop() {
        None => Ok(expression),
        Some(token) => Err(format!("unexpected {token}")),
    }
}

fn tokens(expression: &str) -> Result<Vec<Token>, String> {
    let mut tokens = Vec::new();
    let mut rest = expression.trim_start();
    while let Some(first) = rest.chars().next() {
        let symbol = ["==", "!=", "(", ")", "[", "]"]
            .into_iter()
            .find(|symbol| rest.starts_with(symbol));
        let len = if let Some(symbol) = symbol {
            tokens.push(Token::Symbol(symbol));
            symbol.len()
        } else if first == '"' {
            // The usual escape sequences of Go are those of JSON.
            let mut texts = serde_json::Deserializer::from_str(rest).into_iter();
            let text = texts.next().and_then(Result::ok);
            tokens.push(Token::Text(
                text.ok_or("a text has an invalid escape sequence or no closing quotation mark")?,
            ));
            texts.byte_offset()
        } else if first == '`' {
            let text = &rest[1..];
            let len = text.find(first).ok_or("a closing quotation mark is missing")?;
            tokens.push(Token::Text(text[..len].to_owned()));
            len + 2
        } else {
            let is_end = |c: char| c.is_whitespace() || "=!()[]\"`".contains(c);
            let len = rest.find(is_end).unwrap_or(rest.len());
            if len == 0 {
                return Err(format!("unexpected {first:?}"));
            }
            tokens.push(Token::Word(rest[..len].to_owned()));
            len
        };
        rest = rest[len..].trim_start();
    }
    Ok(tokens)
}

// === impl Parser ===

impl Parser<'_> {
    fn any_of(&mut self) -> Result<Expression, String> {
        let mut filters = vec![self.all_of()?];
        while self.takes_word("or") {
            filters.push(self.all_of()?);
        }
        Ok(Expression::Or(filters))
    }

    fn all_of(&mut self) -> Result<Expression, String> {
        let mut filters = vec![self.single()?];
        while self.takes_word("and") {
            filters.push(self.single()?);
        }
        Ok(Expression::And(filters))
    }

    fn single(&mut self) -> Result<Expression, String> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(format!("more than {DEPTH_MAX} parentheses or negations are nested"));
        }
        let filter = if self.takes_word("not") {
            Expression::Not(self.single()?.into())
        } else if self.takes(&Token::Symbol("(")) {
            let filter = self.any_of()?;
            if !self.takes(&Token::Symbol(")")) {
                return Err("a closing parenthesis is missing".to_owned());
            }
            filter
        } else {
            self.comparison()?
        };
        self.depth -= 1;
        Ok(filter)
    }

    fn comparison(&mut self) -> Result<Expression, String> {
        self.comparisons += 1;
        if self.comparisons > COMPARISONS_MAX {
            return Err(format!("a filter has at most {COMPARISONS_MAX} comparisons"));
        }
        let subject = self.tokens.pop().ok_or("expected a selector or a value")?;
        let keys = self.keys()?;
        let has_not = self.takes_word("not");
        let (path, (condition, is_negated)) = if self.takes_word("in") {
            let selector = self.tokens.pop().ok_or("expected a selector")?;
            (
                path(selector, self.keys()?)?,
                (Condition::Contains(subject.into_text()?), has_not),
            )
        } else {
            (path(subject, keys)?, self.condition(has_not)?)
        };
        let selector = path.join(".");
        let (sample, default) =
            sample(self.shape, &path).ok_or_else(|| format!("Selector {selector:?} is not valid"))?;
        check_type(&selector, sample, &condition, is_negated)?;
        Ok(Expression::Comparison(Comparison {
            path,
            default,
            condition,
            is_negated,
        }))
    }

    /// The operator and the value after a selector, and whether the operator is negated.
    fn condition(&mut self, has_not: bool) -> Result<(Condition, bool), String> {
        match self.tokens.pop() {
            Some(Token::Word(word)) if word == "contains" => Ok((Condition::Contains(self.value()?), has_not)),
            Some(Token::Word(word)) if word == "matches" => {
                let pattern = self.value()?;
                let pattern = self.patterns.compile(&pattern)?;
                Ok((Condition::Matches(pattern), has_not))
            }
            Some(Token::Word(word)) if word == "is" && !has_not => {
                let is_negated = self.takes_word("not");
                if !self.takes_word("empty") {
                    return Err("expected `empty` after `is`".to_owned());
                }
                Ok((Condition::IsEmpty, is_negated))
            }
            Some(Token::Symbol(symbol @ ("==" | "!="))) if !has_not => {
                Ok((Condition::Equals(self.value()?), symbol == "!="))
            }
            Some(_) | None => Err("expected an operator: == != in contains matches is".to_owned()),
        }
    }

    /// The parts of a selector in brackets, with the words that follow them.
    fn keys(&mut self) -> Result<Vec<String>, String> {
        let mut keys = Vec::new();
        while self.takes(&Token::Symbol("[")) {
            keys.push(self.value()?);
            if !self.takes(&Token::Symbol("]")) {
                return Err("a closing bracket is missing".to_owned());
            }
            if let Some(Token::Word(word)) = self.tokens.last()
                && let Some(names) = word.strip_prefix('.')
            {
                keys.extend(names.split('.').map(str::to_owned));
                self.tokens.pop();
            }
        }
        Ok(keys)
    }

    fn value(&mut self) -> Result<String, String> {
        let token = self.tokens.pop().ok_or("expected a value at the end")?;
        token.into_text()
    }

    fn takes_word(&mut self, word: &str) -> bool {
        self.takes(&Token::Word(word.to_owned()))
    }

    fn takes(&mut self, token: &Token) -> bool {
        self.tokens.pop_if(|next| next == token).is_some()
    }
}

/// The names in a selector.
fn path(first: Token, keys: Vec<String>) -> Result<Vec<String>, String> {
    let Token::Word(word) = first else {
        return Err(format!("expected a selector instead of {first}"));
    };
    Ok(word.split('.').map(str::to_owned).chain(keys).collect())
}

/// A value with the type of the selected ones, and [`Comparison::default`].
fn sample<'a>(shape: &'a Json, path: &[String]) -> Option<(&'a Json, Json)> {
    let mut value = shape;
    let mut is_in_map = false;
    for name in path {
        let object = value.get(0).unwrap_or(value);
        is_in_map |= object.get("").is_some();
        value = object.get("").or_else(|| object.get(name))?;
    }
    let has_default = !is_in_map && !value.is_array() && !value.is_object();
    Some((value, if has_default { value.clone() } else { Json::Null }))
}

/// Refuses a condition that does not apply to values like `sample`.
fn check_type(selector: &str, sample: &Json, condition: &Condition, is_negated: bool) -> Result<(), String> {
    let not = if is_negated { "Not " } else { "" };
    let operator = |name: String| Err(format!("Invalid match operator {name:?} for selector {selector:?}"));
    let coercion = |value: &str, function: &str| {
        let cause = format!("strconv.{function}: parsing {value:?}: invalid syntax");
        Err(format!(
            "Failed to coerce value {value:?} for selector {selector:?}: {cause}"
        ))
    };
    match (condition, sample) {
        (Condition::Equals(value), Json::Number(_)) if value.parse::<i64>().is_err() => coercion(value, "ParseInt"),
        (Condition::Equals(value), Json::Bool(_)) if boolean(value).is_none() => coercion(value, "ParseBool"),
        (Condition::Equals(_), Json::Array(_) | Json::Object(_)) => operator(format!("{not}Equal")),
        (Condition::Contains(_), Json::Number(_) | Json::Bool(_)) => operator(format!("{not}In")),
        (Condition::IsEmpty, Json::Number(_) | Json::Bool(_)) => operator(format!("Is {not}Empty")),
        (Condition::Matches(_), _) if !sample.is_string() => operator(format!("{not}Matches")),
        _ => Ok(()),
    }
}

// === impl Token ===

impl Token {
    fn into_text(self) -> Result<String, String> {
        match self {
            Self::Text(text) | Self::Word(text) => Ok(text),
            Self::Symbol(symbol) => Err(format!("expected a value instead of {symbol}")),
        }
    }
}

impl std::fmt::Display for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Text(text) => write!(f, "{text:?}"),
            Self::Word(word) => f.write_str(word),
            Self::Symbol(symbol) => f.write_str(symbol),
        }
    }
}
