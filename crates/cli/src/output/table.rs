//! Tables with a brief and a wide set of columns.

use comfy_table::{ContentArrangement, Table, presets};

use super::{escape::escape_invisible, view::Detail};

/// A column of a table with rows of the type `R`.
pub(super) struct Column<R> {
    name: &'static str,
    /// The only detail that includes the column; absent if both do.
    detail: Option<Detail>,
    cell: fn(&R) -> String,
    /// If present, the column is shown only if this holds for one of the rows.
    condition: Option<fn(&R) -> bool>,
}

// === impl Column ===

impl<R> Column<R> {
    /// A column that is always shown.
    pub(super) const fn new(name: &'static str, cell: fn(&R) -> String) -> Self {
        Self {
            name,
            detail: None,
            cell,
            condition: None,
        }
    }

    /// A column that summarizes columns of the wide table.
    pub(super) const fn brief(name: &'static str, cell: fn(&R) -> String) -> Self {
        let detail = Some(Detail::Brief);
        Self {
            detail,
            ..Self::new(name, cell)
        }
    }

    /// A column of the wide table.
    pub(super) const fn wide(name: &'static str, cell: fn(&R) -> String) -> Self {
        let detail = Some(Detail::Wide);
        Self {
            detail,
            ..Self::new(name, cell)
        }
    }

    /// A column that is shown only if `condition` holds for one of the rows.
    pub(super) const fn optional(name: &'static str, condition: fn(&R) -> bool, cell: fn(&R) -> String) -> Self {
        let condition = Some(condition);
        Self {
            condition,
            ..Self::new(name, cell)
        }
    }

    /// Shows the column only if `condition` holds for one of the rows.
    pub(super) const fn only_if(self, condition: fn(&R) -> bool) -> Self {
        let condition = Some(condition);
        Self { condition, ..self }
    }
}

/// Formats a table. Cells are never wrapped, so that ids and addresses can be copied.
pub(super) fn table<'a, R: 'a>(columns: &[Column<R>], rows: impl IntoIterator<Item = &'a R>, detail: Detail) -> String {
    let rows: Vec<&R> = rows.into_iter().collect();
    let columns = columns
        .iter()
        .filter(|column| column.detail.is_none_or(|only| only == detail))
        .filter(|column| column.condition.is_none_or(|holds| rows.iter().copied().any(holds)));
    let columns: Vec<&Column<R>> = columns.collect();
    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Disabled)
        .set_header(columns.iter().map(|column| column.name));
    for row in rows {
        let cells = columns.iter().map(|column| (column.cell)(row));
        table.add_row(cells.map(|cell| escape_invisible(&cell).into_owned()));
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.trim_fmt()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brief_and_wide_tables_have_their_own_columns() {
        let columns: [Column<&str>; 3] = [
            Column::new("NAME", ToString::to_string),
            Column::brief("STATE", |_| "ok".to_owned()),
            Column::wide("LENGTH", |row| row.len().to_string()),
        ];
        assert_eq!(table(&columns, &["web"], Detail::Brief), "NAME  STATE\nweb   ok");
        assert_eq!(table(&columns, &["web"], Detail::Wide), "NAME  LENGTH\nweb   3");
    }

    #[test]
    fn invisible_characters_in_cells_are_escaped() {
        let columns = [Column::new("TAG", String::clone)];
        let table = table(&columns, &["a\u{202e}b".to_owned()], Detail::Brief);
        assert!(table.contains("a\\u{202e}b"), "{table}");
    }
}
