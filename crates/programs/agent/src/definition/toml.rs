//! Converts TOML to the syntax tree.

use std::ops::Range;

use toml_edit::{Document, Item, TableLike};

use super::{
    Problem,
    tree::{Node, Value},
};

/// The most dots and opening brackets, each of which may begin a table. The parser needs more than 1 KiB for a table.
const TABLES_MAX: usize = 20_000;

/// The offsets of the line breaks of a text.
struct Lines(Vec<usize>);

pub(super) fn parse(text: &str) -> Result<Node, Problem> {
    if text.matches(['.', '[', '{']).count() > TABLES_MAX {
        let problem = format!("the file has more than {TABLES_MAX} dots and opening brackets; split it");
        return Err(Problem::of_file(problem));
    }
    let lines = Lines(text.match_indices('\n').map(|(offset, _)| offset).collect());
    let document = Document::parse(text).map_err(|error| {
        let message = error.message().trim().replace('\n', ": ");
        Problem::at(lines.of(error.span(), 1), format!("invalid TOML: {message}"))
    })?;
    Ok(lines.table(document.as_table(), 1))
}

// === impl Lines ===

impl Lines {
    /// Implicit tables have no span, and get the line of their parent.
    fn of(&self, span: Option<Range<usize>>, parent: usize) -> usize {
        span.map_or(parent, |span| self.0.partition_point(|offset| *offset < span.start) + 1)
    }

    fn table(&self, table: &dyn TableLike, line: usize) -> Node {
        let entries = table.iter().map(|(key, item)| (key.to_owned(), self.item(item, line)));
        let value = Value::Table(entries.collect());
        Node { line, value }
    }

    fn item(&self, item: &Item, parent: usize) -> Node {
        let line = self.of(item.span(), parent);
        let value = match item {
            Item::None => Value::Null,
            Item::Value(value) => return self.value(value, line),
            Item::Table(table) => return self.table(table, line),
            Item::ArrayOfTables(tables) => Value::List(
                tables
                    .iter()
                    .map(|it| self.table(it, self.of(it.span(), line)))
                    .collect(),
            ),
        };
        Node { line, value }
    }

    fn value(&self, value: &toml_edit::Value, parent: usize) -> Node {
        use toml_edit::Value as Toml;

        let line = self.of(value.span(), parent);
        let value = match value {
            Toml::String(text) => Value::Text(text.value().clone()),
            Toml::Integer(number) => Value::Text(number.value().to_string()),
            Toml::Float(number) => Value::Text(format!("{:?}", number.value())),
            Toml::Boolean(flag) => Value::Text(flag.value().to_string()),
            Toml::Datetime(time) => Value::Text(time.value().to_string()),
            Toml::Array(items) => Value::List(items.iter().map(|item| self.value(item, line)).collect()),
            Toml::InlineTable(table) => return self.table(table, line),
        };
        Node { line, value }
    }
}
