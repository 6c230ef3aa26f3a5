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
    /// Whether the brief table also has this wide column, if its cells differ.
    is_shown_if_different: bool,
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
            is_shown_if_different: false,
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

    /// A column of the wide table, and of the brief one if its cells differ.
    pub(super) const fn varying(name: &'static str, cell: fn(&R) -> String) -> Self {
        Self {
            is_shown_if_different: true,
            ..Self::wide(name, cell)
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

    fn is_shown(&self, rows: &[&R], detail: Detail) -> bool {
        let differs = |pair: &[&R]| (self.cell)(pair[0]) != (self.cell)(pair[1]);
        let has_detail = self.detail.is_none_or(|only| only == detail);
        let is_wanted = has_detail || (self.is_shown_if_different && rows.windows(2).any(differs));
        is_wanted && self.condition.is_none_or(|holds| rows.iter().copied().any(holds))
    }
}

/// Formats a table. Cells are never wrapped, so that ids and addresses can be copied.
pub(super) fn table<'a, R: 'a>(columns: &[Column<R>], rows: impl IntoIterator<Item = &'a R>, detail: Detail) -> String {
    let rows: Vec<&R> = rows.into_iter().collect();
    let columns: Vec<&Column<R>> = columns.iter().filter(|it| it.is_shown(&rows, detail)).collect();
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
    fn brief_table_has_a_varying_column_only_if_its_cells_differ() {
        let columns: [Column<u16>; 2] = [
            Column::new("ID", |_| "a".to_owned()),
            Column::varying("WEIGHT", u16::to_string),
        ];
        let has_column = |rows: &[u16], detail| table(&columns, rows, detail).contains("WEIGHT");
        assert!(has_column(&[100, 100, 5], Detail::Brief));
        assert!(!has_column(&[5, 5], Detail::Brief));
        assert!(has_column(&[5, 5], Detail::Wide));
    }

    #[test]
    fn invisible_characters_in_cells_are_escaped() {
        let columns = [Column::new("TAG", String::clone)];
        let table = table(&columns, &["a\u{202e}b".to_owned()], Detail::Brief);
        assert!(table.contains("a\\u{202e}b"), "{table}");
    }
}
