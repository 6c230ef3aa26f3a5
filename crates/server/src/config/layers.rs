//! Merges the configuration layers, and tracks the source of each value.

use std::path::Path;

use figment::{
    Error, Figment, Metadata, Profile, Provider, Source,
    error::{Actual, Kind},
    providers::{Format, Toml},
    value::{Dict, Empty, Map, Value},
};
use quorate_files::read_text;
use serde::Serialize;

use super::{
    ConfigError, ConfigOverrides, Origin,
    environment::{Environment, variable_name},
    notation,
    settings::Settings,
    standalone,
    suggestion::closest,
};

const FLAGS: &str = "flags";
const ENVIRONMENT: &str = "environment";
const FILE: &str = "file";
const DEFAULTS: &str = "defaults";

/// The merged layers.
pub(super) struct Layers(Figment);

/// The values of one layer.
struct Layer {
    metadata: Metadata,
    values: Dict,
}

// === impl Layers ===

impl Layers {
    pub(super) fn read(
        file: Option<&Path>,
        environment: &Environment,
        overrides: &ConfigOverrides,
    ) -> Result<Self, ConfigError> {
        let defaults = defaults();
        let layer = |metadata, mut values| {
            notation::normalize(&mut values, &defaults);
            Layer { metadata, values }
        };
        let environment = environment.values(&defaults)?;
        let mut layers = Figment::from(layer(Metadata::named(DEFAULTS), defaults.clone()));
        if let Some(path) = file {
            layers = layers.merge(layer(Metadata::from(FILE, path), read_file(path)?));
        }
        let flags = to_dict(overrides)
            .into_iter()
            .filter(|(_, value)| !is_absent(value))
            .collect();
        let layers = Self(
            layers
                .merge(layer(Metadata::named(ENVIRONMENT), environment))
                .merge(layer(Metadata::named(FLAGS), flags)),
        );
        if overrides.standalone {
            return standalone::with_defaults(layers);
        }
        Ok(layers)
    }

    /// Adds a layer above all others, whose values count as defaults.
    pub(super) fn with_defaults(self, values: Dict) -> Self {
        let metadata = Metadata::named(DEFAULTS);
        Self(self.0.merge(Layer { metadata, values }))
    }

    /// The merged settings.
    pub(super) fn settings(&self) -> Result<Settings, ConfigError> {
        self.0.extract().map_err(|error| self.explain(&error))
    }

    /// The layer that sets `key`.
    pub(super) fn origin(&self, key: &str) -> Origin {
        let Some(metadata) = self.0.find_metadata(key) else {
            return Origin::Default;
        };
        match (&*metadata.name, &metadata.source) {
            (FILE, Some(Source::File(path))) => Origin::File(path.clone()),
            (FLAGS, _) => Origin::Flag(format!("--{}", key.replace('_', "-"))),
            (ENVIRONMENT, _) => Origin::Environment(variable_name(key)),
            _ => Origin::Default,
        }
    }

    /// An error about the value of `key`.
    pub(super) fn invalid_value(&self, key: &str, problem: impl Into<String>) -> ConfigError {
        ConfigError::Value {
            key: key.to_owned(),
            origin: self.origin(key),
            problem: problem.into(),
        }
    }

    /// The key as it is written in its layer, for messages about several keys.
    pub(super) fn describe(&self, key: &str) -> String {
        match self.origin(key) {
            Origin::Flag(flag) => flag,
            Origin::Environment(name) => name,
            origin @ (Origin::File(_) | Origin::Default) => format!("{key} in {origin}"),
        }
    }

    fn explain(&self, error: &Error) -> ConfigError {
        if let Kind::UnknownField(unknown, known) = &error.kind {
            let advice = match closest(unknown, known.iter().copied()) {
                Some(key) => format!("did you mean {key}?"),
                None => format!("valid keys are {}", known.join(", ")),
            };
            return ConfigError::UnknownKey {
                key: unknown.clone(),
                origin: self.origin(unknown),
                advice,
            };
        }
        let key = error.path.join(".");
        let problem = if let Kind::InvalidType(found, expected) | Kind::InvalidValue(found, expected) = &error.kind {
            let expected = notation::expected(&key).unwrap_or_else(|| plain_type(expected));
            format!("expected {expected}, got {}", plain_value(found))
        } else {
            error.kind.to_string()
        };
        self.invalid_value(&key, problem)
    }
}

// === impl Layer ===

impl Provider for Layer {
    fn metadata(&self) -> Metadata {
        self.metadata.clone()
    }

    fn data(&self) -> Result<Map<Profile, Dict>, Error> {
        Ok(Profile::Default.collect(self.values.clone()))
    }
}

/// All keys with their defaults.
pub(super) fn defaults() -> Dict {
    to_dict(Settings::default())
}

/// The fields of a struct and their values.
fn to_dict(fields: impl Serialize) -> Dict {
    let value = Value::serialize(fields).expect("strings, numbers, booleans and lists of strings are serializable");
    value.into_dict().expect("a struct has fields")
}

fn read_file(path: &Path) -> Result<Dict, ConfigError> {
    let unreadable = |source| ConfigError::Unreadable {
        path: path.to_path_buf(),
        source,
    };
    let text = read_text(path).map_err(unreadable)?;
    Toml::from_str(&text).map_err(|error| ConfigError::Malformed {
        path: path.to_path_buf(),
        line: text[..error.span().map_or(0, |span| span.start)].matches('\n').count() + 1,
        problem: error.message().replace('\n', "; "),
    })
}

fn is_absent(value: &Value) -> bool {
    matches!(value, Value::Empty(_, Empty::None | Empty::Unit))
}

/// The value without its type, if the error of figment quotes it in backticks.
fn plain_value(found: &Actual) -> String {
    let typed = found.to_string();
    typed.split('`').nth(1).unwrap_or(&typed).to_owned()
}

/// Describes an expected type without Rust terms.
fn plain_type(expected: &str) -> &str {
    match expected {
        "u64" | "u32" => "a non-negative whole number",
        "a boolean" => "true or false",
        "a string" | "string" | "option" => "a string in quotes",
        "a sequence" | "sequence" => "a list of strings",
        other => other,
    }
}
