//! The syntax tree of all formats, and the typed access to its fields.

use std::{fmt::Display, str::FromStr, time::Duration};

use jiff::SignedDuration;
pub(super) use quorate_files::hcl::{Node, Value};

use super::Problem;

/// The longest interval or timeout, which excludes overflows.
const DURATION_MAX: Duration = Duration::from_hours(48);

/// The typed access to a node. `name` is its name in errors.
pub(super) trait TypedNode {
    fn into_fields(self, name: &str) -> Result<Fields, Problem>;
    fn into_text(self, name: &str) -> Result<String, Problem>;
}

/// The fields of a table that have not been read yet.
#[derive(Debug)]
pub(super) struct Fields {
    pub(super) line: usize,
    entries: Vec<(String, Node)>,
}

/// Whether a key in a file stands for `name`, in `snake_case` or in `CamelCase`.
pub(super) fn is_key(key: &str, name: &str) -> bool {
    let letters = |text: &str| text.replace('_', "").to_ascii_lowercase();
    letters(key) == letters(name)
}

// === impl Node ===

impl TypedNode for Node {
    fn into_fields(self, name: &str) -> Result<Fields, Problem> {
        let Value::Table(mut entries) = self.value else {
            return Err(Problem::at(self.line, format!("{name}: expected a block of fields")));
        };
        entries.retain(|(_, node)| node.value != Value::Null);
        let line = self.line;
        Ok(Fields { line, entries })
    }

    fn into_text(self, name: &str) -> Result<String, Problem> {
        let Value::Text(text) = self.value else {
            return Err(Problem::at(self.line, format!("{name}: expected a single value")));
        };
        Ok(text)
    }
}

// === impl Fields ===

impl Fields {
    /// Removes all values of the keys with these names.
    pub(super) fn take(&mut self, names: &[&str]) -> Vec<Node> {
        let taken = (self.entries).extract_if(.., |(key, _)| names.iter().any(|name| is_key(key, name)));
        taken.map(|(_, node)| node).collect()
    }

    /// The blocks with one of these names: repeated, in lists, or both.
    pub(super) fn blocks(&mut self, names: &[&str]) -> Result<Vec<Self>, Problem> {
        let items = self.take(names).into_iter().flat_map(Node::into_items);
        items.map(|item| item.into_fields(names[0])).collect()
    }

    /// The fields of all blocks with this name.
    pub(super) fn merged(&mut self, name: &str) -> Result<Self, Problem> {
        let blocks = self.blocks(&[name])?;
        Ok(Self {
            line: blocks.first().map_or(self.line, |block| block.line),
            entries: blocks.into_iter().flat_map(|block| block.entries).collect(),
        })
    }

    pub(super) fn texts(&mut self, names: &[&str]) -> Result<Vec<String>, Problem> {
        let items = self.take(names).into_iter().flat_map(Node::into_items);
        items.map(|item| item.into_text(names[0])).collect()
    }

    /// Converts a single value. As in Consul, an empty text counts as absent.
    pub(super) fn convert<T, E: Display>(
        &mut self,
        name: &str,
        convert: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, Problem> {
        let mut nodes = self.take(&[name]).into_iter();
        let Some(node) = nodes.next() else {
            return Ok(None);
        };
        if let Some(second) = nodes.next() {
            return Err(Problem::at(second.line, format!("{name} is set twice")));
        }
        let line = node.line;
        let text = node.into_text(name)?;
        let converted = (!text.is_empty()).then(|| convert(&text)).transpose();
        converted.map_err(|problem| Problem::at(line, format!("{name}: {problem}")))
    }

    pub(super) fn parse<T: FromStr<Err: Display>>(&mut self, name: &str) -> Result<Option<T>, Problem> {
        self.convert(name, str::parse)
    }

    pub(super) fn number(&mut self, name: &str) -> Result<Option<u16>, Problem> {
        self.convert(name, |text| {
            if text.trim().len() > 1 && text.trim().starts_with('0') {
                return Err(format!(
                    "HCL reads {text:?} as octal or hexadecimal: write a decimal number without a leading zero"
                ));
            }
            let number = text.trim().parse();
            number.map_err(|_| format!("{text:?} is not a number from 0 to 65535"))
        })
    }

    pub(super) fn flag(&mut self, name: &str) -> Result<bool, Problem> {
        let flag = self.convert(name, |text| match text.to_ascii_lowercase().as_str() {
            "true" | "1" => Ok(true),
            "false" | "0" => Ok(false),
            _ => Err(format!("{text:?} is neither true nor false")),
        });
        Ok(flag?.unwrap_or_default())
    }

    /// As in Consul, zero counts as absent.
    pub(super) fn duration(&mut self, name: &str) -> Result<Option<Duration>, Problem> {
        let duration = self.convert(name, |text| {
            let signed = if text == "0" {
                Ok(SignedDuration::ZERO)
            } else {
                // Go accepts `.5s`.
                let zero = if text.trim().starts_with('.') { "0" } else { "" };
                format!("{zero}{}", text.trim()).parse()
            };
            let duration = signed.ok().and_then(|signed| Duration::try_from(signed).ok());
            let duration = duration.filter(|duration| *duration <= DURATION_MAX);
            duration.ok_or_else(|| format!("{text:?} is not a duration of up to 48h, such as \"10s\" or \"1m30s\""))
        });
        Ok(duration?.filter(|duration| !duration.is_zero()))
    }

    /// Removes fields without an equivalent. Returns a message for each one that has a value other than its default.
    pub(super) fn unsupported(&mut self, names: &[&str], explanation: &str) -> Vec<Problem> {
        let mut problems = Vec::new();
        for name in names {
            let is_set = |node: &Node| match &node.value {
                Value::Null => false,
                Value::Text(text) => !["", "false", "0", "0s"].contains(&text.as_str()),
                Value::List(items) => !items.is_empty(),
                Value::Table(entries) => !entries.is_empty(),
            };
            let nodes = self.take(&[name]).into_iter().filter(is_set);
            problems.extend(nodes.map(|node| Problem::at(node.line, format!("{name} {explanation}"))));
        }
        problems
    }

    /// Fails if one of these fields is set.
    pub(super) fn refuse(&mut self, names: &[&str], explanation: &str) -> Result<(), Problem> {
        self.unsupported(names, explanation)
            .into_iter()
            .next()
            .map_or(Ok(()), Err)
    }

    pub(super) fn into_entries(self) -> Vec<(String, Node)> {
        self.entries
    }

    /// Fails if a field has not been read.
    pub(super) fn finish(self, block: &str) -> Result<(), Problem> {
        match self.entries.first() {
            Some((key, node)) => Err(Problem::at(node.line, format!("{key:?} is not a field of {block}"))),
            None => Ok(()),
        }
    }
}
