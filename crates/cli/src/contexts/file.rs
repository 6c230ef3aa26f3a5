//! The file with the contexts of a user. Changes keep its comments and its layout.

use std::{
    collections::BTreeMap,
    env,
    fmt::Display,
    fs,
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use toml_edit::{DocumentMut, Item, Table, TableLike, Value};

use super::OPTIONS;
use crate::failure::Failure;

const CURRENT: &str = "current";
const CONTEXTS: &str = "contexts";

/// The options of a context, as they would be on the command line.
pub(crate) type Options = BTreeMap<&'static str, String>;

/// The file, which may not exist yet.
pub(crate) struct ContextFile {
    /// Absent if the user has no home directory.
    path: Option<PathBuf>,
    document: DocumentMut,
}

/// The path of the file. Absent if the user has no home directory.
pub(crate) fn file_path() -> Option<PathBuf> {
    let variable = |name| {
        env::var_os(name)
            .filter(|value| !value.is_empty())
            .map(quorate_files::expand_home)
    };
    let directory = variable("XDG_CONFIG_HOME").or_else(|| Some(env::home_dir()?.join(".config")));
    variable("QUORATE_CONTEXTS_FILE").or_else(|| Some(directory?.join("quorate/contexts.toml")))
}

// === impl ContextFile ===

impl ContextFile {
    /// Reads the file. A file in a directory that the user cannot enter counts as missing: `sudo -u` may keep the home
    /// directory of another user.
    pub(crate) fn read() -> Result<Self, Failure> {
        let mut file = Self {
            path: file_path(),
            document: DocumentMut::new(),
        };
        let Some(path) = file.path.as_deref().filter(|path| path.exists()) else {
            return Ok(file);
        };
        let text = quorate_files::read_text(path).map_err(|error| file.invalid(error))?;
        file.document = text.parse().map_err(|error: toml_edit::TomlError| {
            // The error of the parser quotes the line, which may contain a token by mistake.
            let line = text[..error.span().map_or(0, |span| span.start)].matches('\n').count() + 1;
            file.invalid(format!("line {line}: {}", error.message()))
        })?;
        let mut items = file.document.iter();
        let is_valid =
            |key, item: &Item| (key == CURRENT && item.is_str()) || (key == CONTEXTS && item.is_table_like());
        if let Some((key, _)) = items.find(|(key, item)| !is_valid(*key, item)) {
            return Err(file.invalid(format!(
                "{key}: expected `current = \"NAME\"`, and tables `[contexts.NAME]`"
            )));
        }
        drop(items);
        Ok(file)
    }

    /// The name of the current context.
    pub(crate) fn current(&self) -> Option<&str> {
        self.document.get(CURRENT)?.as_str().filter(|name| !name.is_empty())
    }

    /// The names of all contexts, in the order of the file.
    pub(crate) fn names(&self) -> Vec<&str> {
        let contexts = self.document.get(CONTEXTS).and_then(Item::as_table_like);
        contexts
            .into_iter()
            .flat_map(TableLike::iter)
            .map(|(name, _)| name)
            .collect()
    }

    /// The options of a context, which include endpoints or credentials.
    pub(crate) fn options(&self, name: &str) -> Result<Options, Failure> {
        let context = self.document.get(CONTEXTS).and_then(|contexts| contexts.get(name));
        let context = context.ok_or_else(|| self.unknown(name))?;
        let invalid = |problem: String| self.invalid(format!("context {name}: {problem}"));
        let mut options = Options::new();
        for (key, value) in context.as_table_like().into_iter().flat_map(TableLike::iter) {
            let id = OPTIONS.into_iter().find(|id| *id == key);
            let id = id.ok_or_else(|| invalid(format!("unknown key {key}; valid keys are {}", OPTIONS.join(", "))))?;
            let text = value
                .as_value()
                .and_then(text)
                .map(|text| self.with_directory(id, text));
            options.insert(
                id,
                text.ok_or_else(|| invalid(format!("{key}: expected a string in quotes")))?,
            );
        }
        if !options.contains_key("endpoints") && !options.contains_key("credentials_file") {
            return Err(invalid("it has no endpoints; set them with --endpoints".to_owned()));
        }
        Ok(options)
    }

    /// Creates a context, or changes these options of it. An empty value removes an option.
    pub(crate) fn set(&mut self, name: &str, options: &Options) {
        let contexts = self.document.entry(CONTEXTS).or_insert_with(|| {
            let mut contexts = Table::new();
            contexts.set_implicit(true);
            Item::Table(contexts)
        });
        let Some(contexts) = contexts.as_table_like_mut() else {
            return;
        };
        let Some(context) = contexts
            .entry(name)
            .or_insert_with(toml_edit::table)
            .as_table_like_mut()
        else {
            return;
        };
        for (id, value) in options {
            let item = match (*id, value.as_str()) {
                (_, "") => Item::None,
                ("tls", _) => toml_edit::value(true),
                (_, value) => toml_edit::value(value),
            };
            *context.entry(id).or_insert(Item::None) = item;
        }
    }

    /// Makes a context the current one, or none.
    pub(crate) fn select(&mut self, name: Option<&str>) {
        // An empty name keeps the comments above the key.
        self.document[CURRENT] = toml_edit::value(name.unwrap_or_default());
    }

    /// Removes a context.
    pub(crate) fn delete(&mut self, name: &str) -> Result<(), Failure> {
        let contexts = self.document.get_mut(CONTEXTS).and_then(Item::as_table_like_mut);
        if contexts.and_then(|contexts| contexts.remove(name)).is_none() {
            return Err(Failure::NotFound(self.unknown(name).to_string()));
        }
        if self.current() == Some(name) {
            self.select(None);
        }
        Ok(())
    }

    /// Replaces the file atomically.
    pub(crate) fn write(&self) -> Result<(), Failure> {
        let path = self.path.as_deref();
        let path = path.ok_or_else(|| self.invalid("there is no home directory; set QUORATE_CONTEXTS_FILE"))?;
        let written = replace(path, &self.document.to_string());
        written.map_err(|error| Failure::unwritable(path, &error))
    }

    /// An error about the contents of the file.
    pub(super) fn invalid(&self, problem: impl Display) -> Failure {
        let path = self.path.as_deref().unwrap_or(Path::new("contexts"));
        Failure::Usage(format!("{}: {problem}", path.display()))
    }

    /// Makes a relative path start at the directory of the file.
    fn with_directory(&self, id: &str, value: String) -> String {
        let directory = self.path.as_deref().and_then(Path::parent);
        let is_path = id.ends_with("_file") && !value.is_empty() && !value.starts_with('~');
        let path = directory.filter(|_| is_path).map(|directory| directory.join(&value));
        path.map_or(value, |path| path.to_string_lossy().into_owned())
    }

    fn unknown(&self, name: &str) -> Failure {
        let advice = match self.names().as_slice() {
            [] => "create it with `quorate context set`".to_owned(),
            names => format!("the contexts are {}", names.join(", ")),
        };
        self.invalid(format!("there is no context {name}; {advice}"))
    }
}

/// A value as on the command line. A list of endpoints is joined.
fn text(value: &Value) -> Option<String> {
    let Some(list) = value.as_array() else {
        let text = value.as_str().map(str::to_owned);
        return text.or_else(|| Some(value.as_bool()?.to_string()));
    };
    let texts: Option<Vec<&str>> = list.iter().map(Value::as_str).collect();
    Some(texts?.join(","))
}

fn replace(path: &Path, text: &str) -> io::Result<()> {
    // The target of a symbolic link, as for a repository of dotfiles.
    let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
    let directory = path.parent().unwrap_or(&path);
    fs::create_dir_all(directory)?;
    let mut file = tempfile::NamedTempFile::new_in(directory)?;
    if let Ok(old) = path.metadata() {
        file.as_file().set_permissions(old.permissions())?;
    }
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    file.persist(&path)?;
    Ok(())
}
