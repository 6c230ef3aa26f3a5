//! The log settings of a node.

use tracing_subscriber::{EnvFilter, filter::LevelFilter};

use super::{ConfigError, layers::Layers, settings::Settings};

/// Raft logs a warning for every failed attempt to reach a member that is down, dozens per second. A filter that names
/// openraft explicitly comes after this one and overrides it.
const QUIET: &str = "openraft=error";

/// After a failure of the disk, these modules repeat its error for each pending write or request. The storage and the
/// process log it already. They are silent unless a filter names openraft.
const REPEATED_ERRORS: &str =
    "openraft::storage::callback=off,openraft::raft::raft_inner=off,openraft::raft::stream_append=off";

/// Prefixes of the modules that log. A filter may consist of one of these without a level, such as `quorate_registry`.
const MODULES: &[&str] = &["h2", "hyper_util", "openraft", "quorate", "sled", "tonic", "tower"];

/// What a valid filter looks like, for error messages.
const ALLOWED: &str = "use error, warn, info, debug, trace or off, or a list such as info,quorate_registry=debug";

/// The log settings of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Logging {
    format: LogFormat,
    filter: String,
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// Text for people.
    Text,
    /// One JSON object per line.
    Json,
}

// === impl Logging ===

impl Logging {
    pub(super) fn parse(settings: &Settings, layers: &Layers) -> Result<Self, ConfigError> {
        let format = match settings.log_format.as_str() {
            "text" => LogFormat::Text,
            "json" => LogFormat::Json,
            other => {
                return Err(layers.invalid_value("log_format", format!("expected text or json, got {other:?}")));
            }
        };
        let filter = parse_filter(&settings.log_level).map_err(|problem| layers.invalid_value("log_level", problem))?;
        Ok(Self { format, filter })
    }

    /// The format of log lines.
    pub fn format(&self) -> LogFormat {
        self.format
    }

    /// The filter for log lines.
    pub(crate) fn filter(&self) -> EnvFilter {
        let names_raft = self.filter.split(',').skip(1).any(|it| it.starts_with("openraft"));
        let filter = if names_raft {
            self.filter.clone()
        } else {
            format!("{REPEATED_ERRORS},{}", self.filter)
        };
        EnvFilter::try_new(filter).expect("it was accepted when it was parsed")
    }
}

/// Checks a filter, and returns it in a form that [`EnvFilter`] accepts.
fn parse_filter(text: &str) -> Result<String, String> {
    // `EnvFilter` computes offsets in the trimmed directive and applies them to the untrimmed one. After a leading
    // space it therefore reads `info` as the name of a module, and panics inside a character of several bytes.
    let directives = text.split(',').map(str::trim).filter(|it| !it.is_empty());
    let directives: Vec<String> = directives.map(with_standard_level).collect();
    let sets_default_level = directives.iter().any(|directive| is_level(directive));
    for directive in &directives {
        // `EnvFilter` treats an unknown word as a module name. Without a default level, `verbose` would then disable
        // all other log lines, including errors.
        let is_unknown_word = !directive.contains(['=', '[']) && !is_level(directive) && !is_module(directive);
        if !selector(directive).is_ascii() || (is_unknown_word && !sets_default_level) {
            return Err(format!(
                "{directive:?} is neither a level nor a module that logs; {ALLOWED}"
            ));
        }
    }
    let filter = format!("{QUIET},{}", directives.join(","));
    if directives.is_empty() || EnvFilter::try_new(&filter).is_err() {
        return Err(format!("{text:?} is not a valid filter; {ALLOWED}"));
    }
    Ok(filter)
}

/// Replaces the level `warning`, as other programs call it, with `warn`.
fn with_standard_level(directive: &str) -> String {
    let (target, level) = match directive.rsplit_once('=') {
        Some((target, level)) => (format!("{target}="), level),
        None => (String::new(), directive),
    };
    if level.eq_ignore_ascii_case("warning") {
        return format!("{target}warn");
    }
    directive.to_owned()
}

fn is_level(word: &str) -> bool {
    word.parse::<LevelFilter>().is_ok()
}

/// Whether some module that logs begins with `word`, or is a part of it.
fn is_module(word: &str) -> bool {
    MODULES
        .iter()
        .any(|module| word.starts_with(module) || module.starts_with(word))
}

/// The module and the span that a directive applies to, without values of fields and the level.
fn selector(directive: &str) -> &str {
    directive.split(['{', '=']).next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, sample::select};

    use super::*;

    /// Parts of filters, and characters that `EnvFilter` treats specially or that take several bytes.
    const PARTS: &[&str] = &[
        "info", "warning", "quorate", "é", "\u{2003}", "\u{fffd}", " ", "\t", "\n", ",", "=", "[", "]", "{", "}", ":",
        "-", "_", "0", "a", "*", "(", ")", "\"",
    ];

    fn effective(text: &str) -> String {
        let filter = parse_filter(text).unwrap_or_else(|problem| panic!("{text:?}: {problem}"));
        EnvFilter::try_new(filter).unwrap().to_string()
    }

    #[test]
    fn filters_that_panic_in_the_library_are_rejected() {
        for text in [
            " é=info",
            "\t語=debug",
            "info, é=debug",
            " [é]=info",
            " [é{a}]=info",
            "\u{a0}é[span]=info",
        ] {
            let problem = parse_filter(text).expect_err(text);
            assert!(problem.ends_with(ALLOWED) && !problem.contains('\n'), "{problem}");
        }
    }

    #[test]
    fn unknown_levels_are_rejected() {
        for text in [
            "verbose",
            "Verbose,quorate_registry=debug",
            "fatal",
            "6",
            "info;debug",
            "é=info",
        ] {
            let problem = parse_filter(text).expect_err(text);
            assert!(
                problem.contains("is neither a level nor a module that logs; use error, warn, info,"),
                "{problem}"
            );
        }
        for text in ["", ",", " , ", "=info", "info=verbose", "[", "quorate = debug"] {
            let problem = parse_filter(text).expect_err(text);
            assert!(
                problem.contains("is not a valid filter; use error, warn, info,"),
                "{problem}"
            );
        }
    }

    #[test]
    fn warning_is_the_level_warn() {
        for text in ["warning", "WARNING", "Warn"] {
            assert_eq!(effective(text), effective("warn"), "{text}");
        }
        assert_eq!(
            effective("info,quorate_registry=Warning"),
            effective("info,quorate_registry=warn")
        );
    }

    #[test]
    fn whitespace_around_directives_is_ignored() {
        assert_eq!(effective(" info\n"), effective("info"));
        assert_eq!(
            effective("info, quorate_registry=debug ,"),
            effective("info,quorate_registry=debug")
        );
        // The library panics on this filter if the space is not removed.
        assert_eq!(effective(" [{name=é}]=info"), effective("[{name=é}]=info"));
    }

    #[test]
    fn filters_of_the_first_release_are_accepted_unchanged() {
        for text in [
            "error",
            "WARN",
            "Info",
            "debug",
            "trace",
            "off",
            "0",
            "5",
            "info,",
            "info,quorate_registry=debug",
            "info,openraft=debug",
            "quorate_registry",
            "quorate_consensus::handle",
            "quorate",
            "openraft",
            "hyper",
            "h2=off",
            "some_module=info",
            "info,some_module",
            "quorate=",
            "[span]",
            "quorate[span{field=\"é.*\"}]=debug",
        ] {
            assert_eq!(
                parse_filter(text).unwrap(),
                format!("{QUIET},{}", text.trim_end_matches(','))
            );
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2_000))]

        #[test]
        fn no_filter_panics(parts in vec(select(PARTS), 0..12)) {
            drop(parse_filter(&parts.concat()));
        }
    }
}
