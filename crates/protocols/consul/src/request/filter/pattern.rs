//! Compiles the regular expressions of a filter, within limits for their time and memory.

use regex::{Regex, RegexBuilder};
use regex_syntax::ast::{self, Ast, ClassSetBinaryOp, ClassSetItem, Flag, Visitor, parse::Parser};

/// Regular expressions in a filter, which limits their memory.
const PATTERNS_MAX: usize = 8;

/// The memory for a regular expression, in bytes. It is compiled for each request.
const PATTERN_LEN_MAX: usize = 1 << 20;

/// Classes of Unicode characters, such as `\w`, in all expressions of a filter. Each becomes a table of some KiB before
/// [`PATTERN_LEN_MAX`] applies.
const CLASSES_MAX: usize = 512;

/// What a class counts for in an expression that ignores case. Its other cases are looked up character by character,
/// which takes several milliseconds for a million of them.
const FOLDED_CLASS_COST: usize = 32;

/// A range of up to this number of characters, such as `a-z`, costs no more than a text.
const SHORT_RANGE_MAX: u32 = 1_024;

/// The regular expressions of one filter.
#[derive(Debug, Default)]
pub(super) struct Patterns {
    count: usize,
    classes: usize,
}

/// Counts the classes of an expression.
#[derive(Default)]
struct ClassCount {
    classes: usize,
    /// Those whose other cases may have to be looked up.
    foldable: usize,
    ignores_case: bool,
}

// === impl Patterns ===

impl Patterns {
    pub(super) fn compile(&mut self, pattern: &str) -> Result<Regex, String> {
        self.count += 1;
        if self.count > PATTERNS_MAX {
            return Err(format!("a filter has at most {PATTERNS_MAX} regular expressions"));
        }
        let parsed = Parser::new().parse(pattern);
        let parsed = parsed.map_err(|error| format!("invalid regular expression: {}", error.kind()))?;
        let Ok(classes) = ast::visit(&parsed, ClassCount::default());
        self.classes += classes;
        if self.classes > CLASSES_MAX {
            return Err(format!(
                "the regular expressions of a filter have at most {CLASSES_MAX} classes such as \\w or \\pL, and {} \
                 with (?i): use ranges such as [a-z]",
                CLASSES_MAX / FOLDED_CLASS_COST
            ));
        }
        let compiled = RegexBuilder::new(pattern).size_limit(PATTERN_LEN_MAX).build();
        compiled.map_err(|error| format!("invalid regular expression: {error}"))
    }
}

// === impl ClassCount ===

impl Visitor for ClassCount {
    type Output = usize;
    type Err = std::convert::Infallible;

    fn finish(self) -> Result<usize, Self::Err> {
        let cost = if self.ignores_case { FOLDED_CLASS_COST } else { 1 };
        Ok(self.classes + self.foldable * cost)
    }

    fn visit_pre(&mut self, node: &Ast) -> Result<(), Self::Err> {
        let flags = match node {
            Ast::Flags(set) => Some(&set.flags),
            Ast::Group(group) => group.flags(),
            Ast::ClassPerl(_) => {
                self.classes += 1;
                None
            }
            Ast::ClassUnicode(_) => {
                self.foldable += 1;
                None
            }
            Ast::Empty(_)
            | Ast::Literal(_)
            | Ast::Dot(_)
            | Ast::Assertion(_)
            | Ast::ClassBracketed(_)
            | Ast::Repetition(_)
            | Ast::Alternation(_)
            | Ast::Concat(_) => None,
        };
        self.ignores_case |= flags.is_some_and(|flags| flags.flag_state(Flag::CaseInsensitive) == Some(true));
        Ok(())
    }

    fn visit_class_set_item_pre(&mut self, item: &ClassSetItem) -> Result<(), Self::Err> {
        let may_be_wide = match item {
            ClassSetItem::Unicode(_) | ClassSetItem::Perl(_) | ClassSetItem::Bracketed(_) => true,
            ClassSetItem::Ascii(class) => class.negated,
            ClassSetItem::Range(range) => u32::from(range.end.c).abs_diff(range.start.c.into()) > SHORT_RANGE_MAX,
            ClassSetItem::Empty(_) | ClassSetItem::Literal(_) | ClassSetItem::Union(_) => false,
        };
        self.foldable += usize::from(may_be_wide);
        Ok(())
    }

    fn visit_class_set_binary_op_pre(&mut self, _: &ClassSetBinaryOp) -> Result<(), Self::Err> {
        self.foldable += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usual_expressions_are_accepted() {
        let names: Vec<String> = (0..500).map(|number| format!("web-{number}")).collect();
        for pattern in [r"(?i)^[\w-]+\.[a-z0-9]+\d*$", r"^\pL+$", &names.join("|")] {
            Patterns::default().compile(pattern).unwrap();
        }
    }

    #[test]
    fn many_wide_classes_are_refused_before_they_are_built() {
        let folded = [r"\p{Any}", r"[\W]", r"[\x00-\x{10FFFF}]", r"[[^a]b]", "[[:^alpha:]b]"];
        let folded = folded.map(|class| format!("(?i:{})", class.repeat(17)));
        for pattern in folded.into_iter().chain([r"\w".repeat(513)]) {
            let error = Patterns::default().compile(&pattern).unwrap_err();
            assert!(error.contains("512 classes"), "{pattern:.30}: {error}");
        }
    }
}
