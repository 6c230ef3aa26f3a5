//! Selects the instances for a read, and encodes its response.

use std::collections::BTreeMap;

use quorate_gateway::Reason;
use quorate_model::ReadableServices;

use crate::{
    attributes::Attributes,
    catalog::{Catalog, Entry},
    fields,
    history::Action,
    names,
    refusal::Refusal,
    writer::{Encoding, Writer},
};

/// The longest response, in bytes: half of the limit of unread responses, and some 70,000 instances without gzip.
const RESPONSE_LEN_MAX: usize = 64 << 20;

/// The longest delta without compression, in bytes. Removed instances could otherwise fill it without a limit.
pub(crate) const DELTA_LEN_MAX: usize = 16 << 20;

/// The end of a hash that matches no catalog, because no instance has such a status.
const REFRESH: &str = "REFRESH_1_";

/// The subject of a read.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Subject {
    Applications,
    Delta {
        forces_refresh: bool,
    },
    Application(String),
    /// The VIP is in upper case.
    Vip {
        vip: String,
        is_secure: bool,
    },
    InstanceById(String),
}

/// Everything that determines a response, beside the catalog.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Query {
    pub(crate) subject: Subject,
    pub(crate) readable: ReadableServices,
    pub(crate) encoding: Encoding,
}

type Row<'a> = (&'a Entry, Action);

/// Whether a document is still within its limit.
type Fits = fn(&Writer) -> bool;

const RESPONSE_FITS: Fits = |writer| writer.len() <= RESPONSE_LEN_MAX;
const DELTA_FITS: Fits = |writer| writer.text_len() <= DELTA_LEN_MAX;

impl Query {
    /// The response. Its cost depends on the size of the catalog.
    pub(crate) fn encode(&self, catalog: &Catalog) -> Result<Vec<u8>, Refusal> {
        let (readable, mut writer) = (&self.readable, Writer::new(self.encoding));
        let mut visible = catalog.visible(readable);
        match &self.subject {
            Subject::Applications => {
                write_applications(
                    &mut writer,
                    catalog,
                    &hash(catalog.visible(readable)),
                    &rows(visible),
                    RESPONSE_FITS,
                );
            }
            Subject::Delta { forces_refresh } => {
                let hash = hash(visible);
                let refresh = format!("{hash}{REFRESH}");
                if catalog.history.is_complete() {
                    let hash = if *forces_refresh { &refresh } else { &hash };
                    write_applications(&mut writer, catalog, hash, &changes(catalog, readable), DELTA_FITS);
                }
                // A delta is never refused, because some clients would then keep their cache.
                if !catalog.history.is_complete() || !DELTA_FITS(&writer) {
                    writer = Writer::new(self.encoding);
                    write_applications(&mut writer, catalog, &refresh, &[], DELTA_FITS);
                }
            }
            Subject::Vip { vip, is_secure } => {
                let rows = rows(visible.filter(|entry| has_vip(entry, vip, *is_secure)));
                write_applications(
                    &mut writer,
                    catalog,
                    &hash(rows.iter().map(|row| row.0)),
                    &rows,
                    RESPONSE_FITS,
                );
            }
            Subject::Application(app) => {
                let rows = rows(catalog.application(app, readable));
                if rows.is_empty() {
                    return Err(Refusal::not_found());
                }
                writer.object("application", |writer| write_application(writer, &rows, RESPONSE_FITS));
            }
            Subject::InstanceById(id) => {
                return encode_instance(visible.find(|entry| *entry.name.id == **id), self.encoding);
            }
        }
        if !RESPONSE_FITS(&writer) {
            let text = format!(
                "the response is longer than {} MiB: accept gzip, request one VIP, or use a token that reads fewer \
                 services",
                RESPONSE_LEN_MAX >> 20
            );
            return Err(Refusal::new(Reason::LimitExceeded, text));
        }
        Ok(writer.finish())
    }
}

/// The response with one instance.
pub(crate) fn encode_instance(entry: Option<&Entry>, encoding: Encoding) -> Result<Vec<u8>, Refusal> {
    let (entry, mut writer) = (entry.ok_or_else(Refusal::not_found)?, Writer::new(encoding));
    writer.object("instance", |writer| fields::write(writer, entry, Action::Added));
    Ok(writer.finish())
}

fn rows<'a>(entries: impl Iterator<Item = &'a Entry>) -> Vec<Row<'a>> {
    entries.map(|entry| (entry, Action::Added)).collect()
}

/// One row for each name with a recent change, with the instance that the caller sees under that name now.
fn changes<'a>(catalog: &'a Catalog, readable: &ReadableServices) -> Vec<Row<'a>> {
    let mut rows = BTreeMap::new();
    for change in catalog.history.changes().filter(|it| it.entry.is_in(readable)) {
        let row = match catalog.get(&change.entry.name, readable) {
            None => (&*change.entry, Action::Deleted),
            Some(current) if current.key() == change.entry.key() => (current, change.action),
            Some(namesake) => (namesake, Action::Modified),
        };
        rows.insert(&change.entry.name, row);
    }
    let mut rows: Vec<Row<'_>> = rows.into_values().collect();
    rows.sort_by_key(|(entry, action)| (&entry.name.app, *action));
    rows
}

/// The numbers of instances with each status, such as `DOWN_1_UP_4_`. A client with other numbers fetches everything.
fn hash<'a>(entries: impl Iterator<Item = &'a Entry>) -> String {
    let mut counts = BTreeMap::<_, usize>::new();
    for entry in entries {
        *counts.entry(entry.status).or_default() += 1;
    }
    let parts = counts
        .iter()
        .map(|(status, count)| format!("{}_{count}_", status.as_str()));
    parts.collect::<Vec<_>>().concat()
}

fn has_vip(entry: &Entry, vip: &str, is_secure: bool) -> bool {
    let instance = &entry.instance.instance;
    // Parsing the attributes takes longer than all the rest.
    let may_have = *entry.name.app == *vip || quorate_registry::aliases(instance.spec().metadata()).next().is_some();
    may_have && {
        let vips = fields::vips(instance, Attributes::of(instance).as_ref(), is_secure);
        names::in_upper_case(&vips).split(',').any(|own| own == vip)
    }
}

fn write_applications(writer: &mut Writer, catalog: &Catalog, hash: &str, rows: &[Row<'_>], fits: Fits) {
    writer.object("applications", |writer| {
        // The Python client skips a delta with the version and the hash of the previous one.
        writer.text("versions__delta", &catalog.revision.get().to_string());
        writer.text("apps__hashcode", hash);
        let applications = rows.chunk_by(|one, next| one.0.name.app == next.0.name.app);
        writer.list("application", applications, |writer, rows| {
            write_application(writer, rows, fits);
        });
    });
}

/// `rows` are not empty.
fn write_application(writer: &mut Writer, rows: &[Row<'_>], fits: Fits) {
    writer.text("name", &rows[0].0.name.app);
    writer.list("instance", rows.iter(), |writer, (entry, action)| {
        // A longer response is dropped.
        if fits(writer) {
            fields::write(writer, entry, *action);
        }
    });
}
