//! Replaces the variables of a template.

use quorate_model::prepared_query::{DEFINITION_LEN_MAX, QueryId, StoredQuery};
use regex::bytes::{Captures, Regex, RegexBuilder};

use super::{Query, QueryError, go_syntax};

/// The longest regular expression, and its memory, in bytes. An execution may compile it.
const REGEXP_LEN_MAX: usize = 256;
const REGEXP_MEMORY_MAX: usize = 64 << 10;

/// The memory of an expression that needs no worker for a domain name: a few hundred states for each of its bytes.
const SMALL_REGEXP_MEMORY_MAX: usize = 8 << 10;

/// A template whose regular expression is compiled, and so small that its use needs no worker.
#[derive(Debug)]
pub struct CompiledTemplate {
    id: QueryId,
    query: Query,
    regex: Regex,
}

/// The values of the variables for one name.
struct Variables<'a> {
    full: &'a str,
    prefix: &'a str,
    captures: Option<Captures<'a>>,
}

pub(super) fn check_name(id: QueryId, name: &str) -> Result<(), QueryError> {
    if name.eq_ignore_ascii_case(&id.to_string()) {
        return Err(QueryError::Invalid(
            "a template needs a name, and not its ID".to_owned(),
        ));
    }
    Ok(())
}

fn compile(pattern: &str, memory_max: usize) -> Result<Regex, QueryError> {
    let invalid = |problem: String| QueryError::Invalid(format!("Template.Regexp {problem}"));
    if pattern.len() > REGEXP_LEN_MAX {
        return Err(invalid(format!(
            "has {} bytes: use at most {REGEXP_LEN_MAX}",
            pattern.len()
        )));
    }
    let pattern = go_syntax::translate(pattern);
    // Classes of Unicode are built before the limit of memory applies, and `x` could hide `u`. Go has neither flag.
    let groups = pattern.split("(?").skip(1);
    let mut flags = groups.flat_map(|rest| rest.bytes().take_while(u8::is_ascii_alphabetic));
    if flags.any(|flag| matches!(flag, b'u' | b'x')) {
        return Err(invalid("has the flag u or x: remove it".to_owned()));
    }
    let compiled = RegexBuilder::new(&pattern)
        .unicode(false)
        .size_limit(memory_max)
        .dfa_size_limit(4 * memory_max)
        .build();
    compiled.map_err(|error| {
        // The other lines show the translated expression.
        let text = error.to_string();
        let reason = text.rsplit_once("\nerror: ").map_or(text.as_str(), |(_, last)| last);
        if reason.starts_with("Unicode") {
            return invalid("has a class of Unicode: use one of ASCII, such as [a-zA-Z]".to_owned());
        }
        invalid(format!("is invalid: {reason}"))
    })
}

// === impl CompiledTemplate ===

impl CompiledTemplate {
    /// None unless the query is a template with a small expression. Needs a worker.
    pub fn of(stored: &StoredQuery) -> Option<Self> {
        let id = stored.id;
        let query = Query::of(stored).ok()?;
        if !query.is_template || query.regexp.is_empty() {
            return None;
        }
        let regex = compile(&query.regexp, SMALL_REGEXP_MEMORY_MAX).ok()?;
        Some(Self { id, query, regex })
    }

    /// The same as [`Query::resolve`].
    pub fn resolve(&self, name: &str) -> Result<Query, QueryError> {
        check_name(self.id, name)?;
        self.query.clone().render_with(Some(&self.regex), name)
    }
}

// === impl Query ===

impl Query {
    /// Fills in a template for a name that begins with its prefix. Returns other queries unchanged.
    pub(super) fn render(self, name: &str) -> Result<Self, QueryError> {
        if !self.is_template {
            return Ok(self);
        }
        let regex = (!self.regexp.is_empty()).then(|| compile(&self.regexp, REGEXP_MEMORY_MAX));
        self.render_with(regex.transpose()?.as_ref(), name)
    }

    fn render_with(mut self, regex: Option<&Regex>, name: &str) -> Result<Self, QueryError> {
        let prefix = self.name.clone();
        let variables = Variables {
            full: name,
            prefix: &prefix,
            captures: regex.and_then(|regex| regex.captures(name.as_bytes())),
        };
        let lists = self.tags.iter_mut().chain(&mut self.datacenters);
        let maps = self.node_meta.values_mut().chain(self.service_meta.values_mut());
        let mut len = 0;
        for text in lists.chain(maps).chain([&mut self.service, &mut self.near]) {
            *text = variables.fill_in(text)?;
            len += text.len();
        }
        // An execution compares these texts with each instance.
        if len > DEFINITION_LEN_MAX {
            return Err(QueryError::Invalid(format!(
                "the template expands to {len} bytes, over the limit of {DEFINITION_LEN_MAX}: use a shorter name or \
                 fewer variables"
            )));
        }
        if self.removes_empty_tags {
            self.tags.retain(|tag| !tag.is_empty());
        }
        Ok(self)
    }
}

// === impl Variables ===

impl Variables<'_> {
    /// Replaces each `${…}` once. `$${` stands for `${`.
    fn fill_in(&self, text: &str) -> Result<String, QueryError> {
        let mut filled = String::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("${") {
            filled.push_str(before);
            if before.ends_with('$') {
                filled.push('{');
                rest = after;
                continue;
            }
            let found = after.split_once('}');
            let Some((value, after)) = found.and_then(|(name, after)| Some((self.value(name.trim())?, after))) else {
                let known = "${name.full}, ${name.prefix}, ${name.suffix} or ${match(N)}";
                return Err(QueryError::Invalid(format!(
                    "{text:?} has an unknown expression: use {known}"
                )));
            };
            filled.push_str(value);
            rest = after;
        }
        Ok(filled + rest)
    }

    fn value(&self, expression: &str) -> Option<&str> {
        Some(match expression {
            "name.full" => self.full,
            "name.prefix" => self.prefix,
            "name.suffix" => self.full.get(self.prefix.len()..).unwrap_or_default(),
            "agent.segment" => "",
            _ => {
                let number: usize = expression
                    .strip_prefix("match(")?
                    .strip_suffix(')')?
                    .trim()
                    .parse()
                    .ok()?;
                let group = self.captures.as_ref().and_then(|captures| captures.get(number));
                group.and_then(|group| self.full.get(group.range())).unwrap_or_default()
            }
        })
    }
}
