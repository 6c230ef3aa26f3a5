//! Checks whether a datacenter of Consul can move, and copies its keys, prepared queries and tokens.
//!
//! A check, a dry run and a copy make the same decisions. A check has no target, and only a copy writes.

mod access;
mod keys;
mod logins;
mod queries;
mod reader;
mod record;
mod report;
mod services;
mod settings;
mod sight;
mod tokens;

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use quorate_client::{Client, ClusterResponse};
use quorate_model::keys::{KeyAction, KeyPattern};
use tokio::time::Instant;

pub use self::report::{Finding, Item, Report, Subject, Verdict};
use crate::{Error, Registry, Side, consul::Api};

/// The shortest time between two lines about the progress of one phase.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// The advice for objects that both sides have, without and with [`Options::overwrites`].
const DIFFERENT: &str = "Quorate has different ones, and keeps them: pass --overwrite to replace them";
const REPLACES: &str = "they replace different ones in Quorate";

/// The settings of a migration.
#[derive(Debug, Clone)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "they are independent flags")]
pub struct Options {
    /// Whether the target is only read.
    pub is_dry_run: bool,
    /// Whether different objects of the target are replaced. Keys also need `prefixes`.
    pub overwrites: bool,
    /// Unless it is empty, only the keys with these prefixes are copied.
    pub prefixes: Vec<String>,
    /// Whether a Consul with ACLs may be copied to a cluster that does not enforce access.
    pub allows_open_access: bool,
    /// Whether tokens may gain the rights that the rules of Quorate imply.
    pub allows_implied_rights: bool,
    /// Writes a line about the progress.
    pub log: fn(&str),
}

struct Migration {
    api: Api,
    /// Absent for a check.
    target: Option<Target>,
    options: Options,
    report: RefCell<Report>,
    record: RefCell<record::Record>,
    /// The time of the last line about the current phase.
    logged_at: Cell<Option<Instant>>,
}

struct Target {
    side: Side,
    client: Client,
}

/// Copies from Consul to a cluster. Without a target, it only checks Consul, including its services.
///
/// An object that cannot move is a finding of the report, and no error. After an error, a copy can be repeated.
pub async fn run(source: Side, target: Option<Side>, options: Options) -> Result<Report, Error> {
    let source = Rc::new(source);
    let Registry::Consul(consul) = &source.registry else {
        return Err(source.failed("it is not Consul"));
    };
    let migration = Migration {
        api: Api::new(&source, consul)?,
        target: match target {
            Some(side) => Some(Target::open(side).await?),
            None => None,
        },
        options,
        report: RefCell::default(),
        record: RefCell::default(),
        logged_at: Cell::default(),
    };
    let result = Box::pin(migration.all()).await;
    let saved = Box::pin(migration.save_record()).await;
    result.and(saved)?;
    Ok(migration.report.into_inner())
}

// === impl Options ===

impl Options {
    /// The settings of a copy that replaces nothing, and adds no rights.
    pub fn new(log: fn(&str)) -> Self {
        Self {
            is_dry_run: false,
            overwrites: false,
            prefixes: Vec::new(),
            allows_open_access: false,
            allows_implied_rights: false,
            log,
        }
    }
}

// === impl Migration ===

impl Migration {
    async fn all(&self) -> Result<(), Error> {
        let Some((settings, others)) = Box::pin(self.settings()).await? else {
            return Ok(());
        };
        let datacenter = settings.datacenter.clone();
        let acls = Box::pin(self.read_acls(settings)).await?;
        if let Some(target) = &self.target {
            let has_acls = acls.is_some() || self.has_unseen(Subject::Cluster);
            if !Box::pin(self.admits(target, &datacenter, has_acls)).await? && !self.options.is_dry_run {
                return Ok(());
            }
        } else {
            Box::pin(self.services()).await?;
        }
        Box::pin(self.keys()).await?;
        if self.options.prefixes.is_empty() {
            Box::pin(self.queries(&others)).await?;
            if let Some(acls) = &acls {
                Box::pin(self.tokens(acls)).await?;
            }
        }
        Ok(())
    }

    /// Loads the record of earlier copies, and returns whether the target may receive this datacenter.
    async fn admits(&self, target: &Target, datacenter: &str, has_acls: bool) -> Result<bool, Error> {
        let other = self.load_record(target, datacenter).await?;
        let other = other.filter(|_| self.options.prefixes.is_empty());
        if let Some(other) = &other {
            let advice = "the cluster has the copy of this other datacenter, so nothing is copied: check --endpoints, \
                          or merge keys with --prefix";
            self.note(Verdict::Blocks, Subject::Datacenters, advice, other, "");
        }
        let needs_enforcement = has_acls && !self.options.allows_open_access;
        let exposes = needs_enforcement && !target.send(target.client.check_access()).await?.enforced;
        if exposes {
            let advice = "Consul has ACLs, but here any client may read and write all keys, so nothing is copied: run \
                          `quorate access enforce`, or pass --allow-open-access";
            self.note(Verdict::Blocks, Subject::Cluster, advice, "access", "");
        }
        Ok(other.is_none() && !exposes)
    }

    fn has_unseen(&self, subject: Subject) -> bool {
        let report = self.report.borrow();
        report
            .findings
            .iter()
            .any(|it| (it.verdict, it.subject) == (Verdict::Unseen, subject))
    }

    /// The target, if this run writes.
    fn writable(&self) -> Option<&Target> {
        self.target.as_ref().filter(|_| !self.options.is_dry_run)
    }

    fn note(&self, verdict: Verdict, subject: Subject, advice: &str, name: &str, detail: &str) {
        self.report.borrow_mut().add(verdict, subject, advice, name, detail);
    }

    /// Logs the first and the last step of a phase, and some between them.
    fn progress(&self, verb: &str, done: usize, total: usize, subject: Subject) {
        if done == total || self.logged_at.get().is_none_or(|at| at.elapsed() >= PROGRESS_INTERVAL) {
            (self.options.log)(&format!("{verb} {done} of {total} {}", subject.as_str()));
            self.logged_at.set((done < total).then(Instant::now));
        }
    }
}

// === impl Target ===

impl Target {
    /// Fails before anything is written, unless the token covers all keys.
    async fn open(side: Side) -> Result<Self, Error> {
        let Registry::Quorate(client) = &side.registry else {
            return Err(side.failed("it is not Quorate"));
        };
        let client = client.clone();
        let target = Self { side, client };
        // Lists omit the keys that a token may not read.
        let access = target.send(target.client.access_report()).await?;
        for namespace in ["default", record::NAMESPACE] {
            let all: KeyPattern = format!("{namespace}/*").parse().expect("the pattern is valid");
            let mut rules = access.key_rules.iter();
            if access.status.enforced && !rules.any(|it| it.action() == KeyAction::Write && it.pattern().covers(&all)) {
                let problem = format!("a migration needs `key-write {namespace}/*`, as in the role admin");
                return Err(target.side.denied(problem));
            }
        }
        Ok(target)
    }

    fn send<T>(
        &self,
        request: impl Future<Output = Result<ClusterResponse<T>, quorate_client::Error>>,
    ) -> impl Future<Output = Result<T, Error>> {
        // Boxed, because the futures of requests are large.
        let request = Box::pin(request);
        async move { request.await.map(|it| it.value).map_err(|error| self.error(&error)) }
    }

    fn error(&self, error: &quorate_client::Error) -> Error {
        let mut error = self.side.error(error);
        error
            .message
            .push_str("; then repeat the command, which keeps what is already copied");
        error
    }
}
