//! The report of a migration.

use quorate_mirror::migrate::{Item, Report};
use serde::Serialize;

use super::{
    format::escape_controls,
    table::{Column, table},
    view::{Detail, View},
};

/// The names of a finding in the table, and below its advice in the brief output.
const EXAMPLES_MAX: usize = 3;
const BRIEF_ITEMS_MAX: usize = 20;

/// The output of `migrate check` and `migrate copy`.
#[derive(Debug, Serialize)]
pub(crate) struct MigrationView<'a> {
    ok: bool,
    findings: Vec<FindingView<'a>>,
}

#[derive(Debug, Serialize)]
struct FindingView<'a> {
    verdict: &'static str,
    subject: &'static str,
    count: usize,
    advice: &'a str,
    items: &'a [Item],
}

impl View for MigrationView<'_> {
    fn text(&self, detail: Detail) -> String {
        let columns: [Column<FindingView<'_>>; 4] = [
            Column::new("VERDICT", |finding| finding.verdict.to_owned()),
            Column::new("SUBJECT", |finding| finding.subject.to_owned()),
            Column::new("COUNT", |finding| finding.count.to_string()),
            Column::new("NAMES", FindingView::examples),
        ];
        let mut parts = vec![table(&columns, &self.findings, detail)];
        let explained = (self.findings.iter()).filter(|it| detail == Detail::Wide || !it.advice.is_empty());
        parts.extend(explained.map(|finding| finding.text(detail)));
        parts.extend(self.ok.then(|| "nothing blocks".to_owned()));
        parts.join("\n\n")
    }
}

impl FindingView<'_> {
    fn examples(&self) -> String {
        let names = self.items.iter().take(EXAMPLES_MAX).map(|it| {
            // The description of a token says more than its accessor.
            let description = it.detail.strip_prefix('(').and_then(|rest| rest.strip_suffix(')'));
            let description = description.filter(|text| self.subject == "tokens" && text.len() <= it.name.len());
            escape(description.unwrap_or(&it.name))
        });
        let more = (self.count > EXAMPLES_MAX).then(|| "…".to_owned());
        names.chain(more).collect::<Vec<_>>().join(", ")
    }

    fn text(&self, detail: Detail) -> String {
        let (shown, hint) = match detail {
            Detail::Brief => (self.items.len().min(BRIEF_ITEMS_MAX), "; see --output wide"),
            Detail::Wide => (self.items.len(), ""),
        };
        let title = format!("{} ({}): {}", self.subject, self.verdict, self.advice);
        let mut lines = vec![title.trim_end().to_owned()];
        for item in &self.items[..shown] {
            let name = escape(&item.name);
            let facts = escape(&item.detail);
            let separator = if facts.is_empty() { "" } else { ": " };
            lines.push(format!("  {name}{separator}{facts}"));
        }
        lines.extend((self.count > shown).then(|| format!("  and {} more{hint}", self.count - shown)));
        lines.join("\n")
    }
}

impl<'a> From<&'a Report> for MigrationView<'a> {
    fn from(report: &'a Report) -> Self {
        let findings = report.findings.iter().map(|finding| FindingView {
            verdict: finding.verdict.as_str(),
            subject: finding.subject.as_str(),
            count: finding.count,
            advice: &finding.advice,
            items: &finding.items,
        });
        Self {
            ok: report.is_ok(),
            findings: findings.collect(),
        }
    }
}

/// Keeps quotes, which are part of Consul's rules.
fn escape(text: &str) -> String {
    escape_controls(text).replace("\\\"", "\"").replace("\\'", "'")
}

#[cfg(test)]
mod tests {
    use quorate_mirror::migrate::{Subject, Verdict};
    use serde_json::json;

    use super::*;

    #[test]
    fn names_cannot_control_the_terminal_or_add_lines() {
        let (mut report, name) = (Report::default(), "a\u{1b}[2J\u{202e}\nnothing blocks");
        report.add(Verdict::Unseen, Subject::Keys, "advice", name, name);
        let view = MigrationView::from(&report);
        let text = view.text(Detail::Brief);
        assert!(!text.contains(['\u{1b}', '\u{202e}']), "{text:?}");
        assert_eq!(text.lines().count(), 5, "{text}");
        let items = json!([{"name": name, "detail": name}]);
        let finding = json!({"verdict": "unseen", "subject": "keys", "count": 1, "advice": "advice", "items": items});
        assert_eq!(json!(view), json!({"ok": false, "findings": [finding]}));
    }

    #[test]
    fn long_finding_counts_the_names_that_it_omits() {
        let mut report = Report::default();
        for _ in 0..1_002 {
            report.add(Verdict::Step, Subject::Locks, "advice", "a", "");
        }
        let [brief, wide] = [Detail::Brief, Detail::Wide].map(|detail| MigrationView::from(&report).text(detail));
        assert!(brief.contains("and 982 more; see --output wide"), "{brief}");
        assert!(wide.ends_with("and 2 more\n\nnothing blocks"), "{wide}");
    }
}
