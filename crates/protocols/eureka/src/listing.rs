//! Selects the instances for a read, and encodes its response.

use std::collections::{BTreeMap, BTreeSet};

use quorate_gateway::Reason;
use quorate_model::ReadableServices;

use crate::{
    attributes::Attributes,
    catalog::{Catalog, Entry},
    fields,
    history::Action,
    names,
    refusal::Refusal,
    repairs::Repair,
    writer::{Encoding, Format, Writer},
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
    Delta(Option<Repair>),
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

impl Query {}

type Row<'a> = (&'a Entry, Action);

/// Whether a document is still within its limit.
type Fits = fn(&Writer) -> bool;

const RESPONSE_FITS: Fits = |writer| writer.len() <= RESPONSE_LEN_MAX;
const DELTA_FITS: Fits = |writer| writer.text_len() <= DELTA_LEN_MAX;

impl Query {
    /// The response. Its cost depends on the size of the catalog.
    pub(crate) fn encode(&self, catalog: &Catalog) -> Result<Vec<u8>, Refusal> {
        let readable = &self.readable;
        let mut writer = Writer::new(self.encoding);
        let mut visible = catalog.visible(readable);
        let version = catalog.revision.to_string();
        match &self.subject {
            Subject::Applications => {
                let hash = hash(catalog.visible(readable));
                write_applications(&mut writer, &version, &hash, &rows(visible), RESPONSE_FITS);
            }
            Subject::Delta(repair) => return Ok(self.encode_delta(catalog, &version, *repair)),
            Subject::Vip { vip, is_secure } => {
                let rows = rows(visible.filter(|entry| has_vip(entry, vip, *is_secure)));
                let hash = hash(rows.iter().map(|row| row.0));
                write_applications(&mut writer, &version, &hash, &rows, RESPONSE_FITS);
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

    /// A delta is never refused, because some clients would then keep their cache.
    fn encode_delta(&self, catalog: &Catalog, version: &str, repair: Option<Repair>) -> Vec<u8> {
        let hash = hash(catalog.visible(&self.readable));
        let refresh = format!("{hash}{REFRESH}");
        let write = |version: &str, hash: &str, rows: &[Row<'_>], fits: Fits| {
            let mut writer = Writer::new(self.encoding);
            write_applications(&mut writer, version, hash, rows, fits);
            writer
        };
        let recent = |hash: &str| {
            let rows = catalog
                .history
                .is_complete()
                .then(|| changes(catalog, &self.readable))?;
            Some(write(version, hash, &rows, DELTA_FITS)).filter(DELTA_FITS)
        };
        let full = || {
            // No other delta has a negative version, so the Python client does not skip this one.
            let version = format!("-{version}");
            let rows = full_delta(catalog, &self.readable);
            Some(write(&version, &hash, &rows, RESPONSE_FITS)).filter(RESPONSE_FITS)
        };
        let writer = match repair {
            None if self.encoding.format == Format::Xml => recent(&hash).or_else(full),
            None => recent(&hash),
            Some(Repair::FullDelta) => full(),
            Some(Repair::Refresh) => recent(&refresh),
        };
        (writer.unwrap_or_else(|| write(version, &refresh, &[], DELTA_FITS))).finish()
    }
}

/// The response with one instance.
pub(crate) fn encode_instance(entry: Option<&Entry>, encoding: Encoding) -> Result<Vec<u8>, Refusal> {
    let entry = entry.ok_or_else(Refusal::not_found)?;
    let mut writer = Writer::new(encoding);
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
    in_delta_order(rows.into_values().collect())
}

/// All instances and the latest removals. Any other instance in a cache counts towards the hash of its client.
fn full_delta<'a>(catalog: &'a Catalog, readable: &'a ReadableServices) -> Vec<Row<'a>> {
    let is_absent = |entry: &&Entry| entry.is_in(readable) && catalog.get(&entry.name, readable).is_none();
    let removed = catalog.history.removals().filter(is_absent);
    let removals: BTreeMap<_, _> = removed.map(|entry| (&entry.name, (entry, Action::Deleted))).collect();
    let current = catalog.visible(readable).map(|entry| (entry, Action::Modified));
    in_delta_order(current.chain(removals.into_values()).collect())
}

/// Removals come last, because Java fetches everything if a delta empties an application on the way. The Node.js client
/// identifies an instance by its host and port, so the removal of a predecessor at the same endpoint comes first.
fn in_delta_order<'a>(mut rows: Vec<Row<'a>>) -> Vec<Row<'a>> {
    let place = |entry: &'a Entry| {
        let endpoint = &entry.instance.spec().endpoints().as_slice()[0];
        (&entry.name.app, &endpoint.address, endpoint.port)
    };
    let current = rows.iter().filter(|(_, action)| *action != Action::Deleted);
    let occupied: BTreeSet<_> = current.map(|(entry, _)| place(entry)).collect();
    rows.sort_by_cached_key(|(entry, action)| {
        let is_last = *action == Action::Deleted && !occupied.contains(&place(entry));
        (&entry.name.app, is_last, *action)
    });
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

fn write_applications(writer: &mut Writer, version: &str, hash: &str, rows: &[Row<'_>], fits: Fits) {
    writer.object("applications", |writer| {
        writer.text("versions__delta", version);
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
