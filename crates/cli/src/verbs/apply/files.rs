//! Reads and writes a directory of definitions.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use quorate_files::read_text;
use quorate_model::{Issuer, ObjectName, Role, RoleName, SourceName};
use quorate_tls::Roots;
use serde::Deserialize;
use serde_spanned::Spanned;

use super::definition::{Definition, QuotaTable, RoleTable, Settings};

/// The depth of subdirectories, which also ends a loop of links.
const DEPTH_MAX: usize = 8;

/// The contents of a directory.
#[derive(Debug)]
pub(super) struct Files {
    pub(super) source: SourceName,
    /// Each with its file and line.
    pub(super) objects: BTreeMap<ObjectName, (Definition, String)>,
}

type Tables<T> = BTreeMap<Spanned<String>, T>;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct File {
    source: Option<Spanned<SourceName>>,
    roles: Tables<RoleTable>,
    issuers: Tables<Issuer>,
    quotas: Tables<QuotaTable>,
    services: Tables<Settings>,
}

impl Files {
    /// The error names the file and the line.
    pub(super) fn read(directory: &Path) -> Result<Self, String> {
        let mut source = None;
        let mut objects = BTreeMap::new();
        for path in find(directory, DEPTH_MAX)? {
            let text = read_text(&path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
            let line_ends: Vec<usize> = text.match_indices('\n').map(|(offset, _)| offset).collect();
            let place = |offset| {
                format!(
                    "{}:{}",
                    path.display(),
                    line_ends.partition_point(|end| *end < offset) + 1
                )
            };
            let file: File = toml_edit::de::from_str(&text).map_err(|error| {
                let place = error
                    .span()
                    .map_or_else(|| path.display().to_string(), |span| place(span.start));
                format!("{place}: {}", error.message())
            })?;
            if let Some(named) = &file.source {
                let first = source.get_or_insert_with(|| named.get_ref().clone());
                if first != named.get_ref() {
                    return Err(format!(
                        "{}: another file has the source {first}",
                        place(named.span().start)
                    ));
                }
            }
            for (kind, name, definition) in file.into_definitions() {
                let place = place(name.span().start);
                let object = check(&format!("{kind} {}", name.get_ref()), &definition);
                let object = object.map_err(|problem| format!("{place}: {problem}"))?;
                if let Some((_, other)) = objects.insert(object.clone(), (definition, place.clone())) {
                    return Err(format!("{place}: the {object} is also defined at {other}"));
                }
            }
        }
        let source = source.ok_or_else(|| {
            let advice = "begin one of them with a line such as source = \"platform\"";
            format!("no .toml file in {} names their source: {advice}", directory.display())
        })?;
        Ok(Self { source, objects })
    }
}

impl File {
    fn into_definitions(self) -> impl Iterator<Item = (&'static str, Spanned<String>, Definition)> {
        let roles = self.roles.into_iter();
        let issuers = self.issuers.into_iter();
        let quotas = self.quotas.into_iter();
        let services = self.services.into_iter();
        (roles.map(|(name, it)| ("role", name, Definition::Role(it))))
            .chain(issuers.map(|(name, it)| ("issuer", name, Definition::Issuer(it))))
            .chain(quotas.map(|(name, it)| ("quota", name, Definition::Quota(it))))
            .chain(services.map(|(name, it)| ("service", name, Definition::Service(it))))
    }
}

/// Parses the name of an object, and checks what the cluster would refuse only after other changes.
fn check(name: &str, definition: &Definition) -> Result<ObjectName, String> {
    let object = name.parse::<ObjectName>().map_err(|problem| problem.to_string())?;
    if let (ObjectName::Role(name), Definition::Role(table)) = (&object, definition) {
        if *name == RoleName::admin() {
            return Err("the role admin is built in: use another name".to_owned());
        }
        if table.rules.iter().any(|rule| rule.0.to_string().contains("${")) {
            return Err("placeholders work only in the bindings of issuers".to_owned());
        }
        let rules = table.rules.iter().map(|rule| rule.0.clone());
        Role::new(name.clone(), rules.collect()).map_err(|problem| problem.to_string())?;
    }
    if let Definition::Issuer(issuer) = definition {
        let parts = issuer.parts();
        if !parts.ca.is_empty() {
            Roots::from_pem(&parts.ca).map_err(|error| format!("its ca is no certificate in PEM: {error}"))?;
        }
        quorate_server::check_listed_keys(issuer).map_err(|problem| problem.to_string())?;
    }
    Ok(object)
}

/// The `.toml` files in order. Hidden entries are skipped, such as `.git`, or the copies in a volume of Kubernetes.
fn find(directory: &Path, depth: usize) -> Result<Vec<PathBuf>, String> {
    let unreadable = |error: io::Error| format!("cannot read the directory {}: {error}", directory.display());
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).map_err(unreadable)? {
        let entry = entry.map_err(unreadable)?;
        let path = entry.path();
        if entry.file_name().as_encoded_bytes().starts_with(b".") {
            continue;
        }
        if path.is_dir() {
            let too_deep = || format!("{} is more than {DEPTH_MAX} directories deep", path.display());
            found.extend(find(&path, depth.checked_sub(1).ok_or_else(too_deep)?)?);
        } else if path.extension().is_some_and(|it| it.eq_ignore_ascii_case("toml")) {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

/// The table of an object as it would be in a file, and the name of the file for its kind.
pub(super) fn table_of(object: &ObjectName, definition: &Definition) -> (String, String) {
    let object = object.to_string();
    let (kind, name) = object.split_once(' ').expect("the text has a kind and a name");
    let section = format!("{kind}s");
    let document = BTreeMap::from([(&section, BTreeMap::from([(name, definition)]))]);
    let text = toml_edit::ser::to_string_pretty(&document).expect("a definition is a table");
    (text, format!("{section}.toml"))
}

/// Fails unless the directory is new or empty, apart from files that [`Files::read`] ignores.
pub(super) fn write(
    directory: &Path,
    source: &SourceName,
    objects: &BTreeMap<ObjectName, Definition>,
    sources: &BTreeMap<ObjectName, SourceName>,
) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    if !find(directory, DEPTH_MAX).map_err(io::Error::other)?.is_empty() {
        return Err(io::Error::other("it has .toml files already; use a new directory"));
    }
    let mut files = BTreeMap::from([("source.toml".to_owned(), vec![format!("source = \"{source}\"\n")])]);
    for (object, definition) in objects {
        let (table, file) = table_of(object, definition);
        let other = sources.get(object).filter(|it| *it != source);
        let file = other.map_or(file, |other| format!("of-source-{other}.toml"));
        files.entry(file).or_default().push(table);
    }
    (files.iter()).try_for_each(|(name, tables)| fs::write(directory.join(name), tables.join("\n")))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL_KINDS: &str = r#"source = "platform"

[roles.sre]
rules = ["operate */*", "key-read default/a b/*"]

[issuers.company]
url = "https://login.example.com"
audience = "quorate"
people = true

[[issuers.company.bindings]]
when = { groups = "sre", "https://example.com/team" = "a*" }
roles = ["sre"]

[quotas."team-a/*"]
bytes = "32MiB"

[services."shop/payments"]
min_available = 2
default_ttl = "2500ms"
guard_share = "40%"
"#;

    fn read(text: &str) -> Result<Files, String> {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("a.toml"), text).unwrap();
        Files::read(directory.path())
    }

    fn definitions(files: Files) -> BTreeMap<ObjectName, Definition> {
        files.objects.into_iter().map(|(name, (it, _))| (name, it)).collect()
    }

    #[test]
    fn written_files_are_read_with_the_same_definitions() {
        let saved_on_windows = format!("\u{feff}{}", ALL_KINDS.replace('\n', "\r\n"));
        let objects = definitions(read(&saved_on_windows).unwrap());
        assert_eq!(objects.len(), 4);
        let directory = tempfile::tempdir().unwrap();
        let source = "copy".parse().unwrap();
        write(directory.path(), &source, &objects, &BTreeMap::new()).unwrap();
        assert_eq!(definitions(Files::read(directory.path()).unwrap()), objects);
        assert!(write(directory.path(), &source, &objects, &BTreeMap::new()).is_err());
    }

    #[test]
    fn error_names_the_line() {
        for (right, wrong, line) in [
            ("operate */*", "operat */*", 4),
            ("roles.sre", "roles.admin", 3),
            ("roles.sre", "role.sre", 3),
            ("audience = \"quorate\"", "", 6),
            ("people = true", "peple = true", 9),
            ("people = true", "keys = [\"x\"]", 6),
            ("people = true", "ca = \"ca.pem\"", 6),
            ("roles = [\"sre\"]", "rules = [\"read ${a\"]", 11),
            ("32MiB", "much", 16),
            ("shop/payments", "payments", 18),
            ("40%", "400%", 18),
            ("min_available = 2", "min_available = ", 19),
        ] {
            let error = read(&ALL_KINDS.replace(right, wrong)).unwrap_err();
            assert!(error.contains(&format!("a.toml:{line}: ")), "{wrong}: {error}");
        }
    }
}
