//! Checks whether a datacenter of Consul can move, and copies its keys, prepared queries and tokens.
//!
//! A check, a dry run and a copy make the same decisions. A check has no target, and only a copy writes.

mod access;
mod keys;
mod queries;
mod reader;
mod report;
mod services;
mod sight;
mod tokens;

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use http::StatusCode;
use quorate_client::{Client, ClusterResponse, Reason};
use quorate_model::{
    FeatureLevel,
    keys::{KeyAction, KeyPattern},
};
use tokio::time::Instant;

use self::reader::{elements, text};
pub use self::report::{Finding, Item, Report, Subject, Verdict};
use crate::{Error, Registry, Side, consul::Api};

/// The level of imported tokens and prepared queries.
const LEVEL: FeatureLevel = FeatureLevel::new(4);

/// The shortest time between two lines about the progress of one phase.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

const UPGRADE: &str = "a migration needs feature level 4: upgrade all members, and run `quorate upgrade finish` \
                       (UPGRADE_PENDING)";

/// The advice for objects that both sides have, without and with [`Options::overwrites`].
const DIFFERENT: &str = "Quorate has different ones, and keeps them: pass --overwrite to replace them";
const REPLACES: &str = "they replace different ones in Quorate";

/// The settings of a migration.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Options {
    /// Whether the target is only read.
    pub is_dry_run: bool,
    /// Whether different objects of the target are replaced.
    pub overwrites: bool,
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
        logged_at: Cell::default(),
    };
    let settings = migration.settings().await?;
    let acls = Box::pin(migration.read_acls(settings)).await?;
    if migration.target.is_none() {
        Box::pin(migration.services()).await?;
    }
    Box::pin(migration.keys()).await?;
    Box::pin(migration.queries()).await?;
    if let Some(acls) = &acls {
        Box::pin(migration.tokens(acls)).await?;
    }
    Ok(migration.report.into_inner())
}

// === impl Options ===

impl Options {
    /// The settings of a copy that replaces nothing, and adds no rights.
    pub fn new(log: fn(&str)) -> Self {
        Self {
            is_dry_run: false,
            overwrites: false,
            allows_implied_rights: false,
            log,
        }
    }
}

// === impl Migration ===

impl Migration {
    /// Reads the settings of the agent, and reports the parts of Consul that this run does not cover.
    async fn settings(&self) -> Result<access::Settings, Error> {
        let path = "/v1/catalog/datacenters";
        let (head, datacenters) = self.read(path).await?;
        if head.status != StatusCode::OK {
            return Err(self.unexpected(path, &head));
        }
        let (head, agent) = self.read("/v1/agent/self").await?;
        self.check_head(Subject::Cluster, "/v1/agent/self", &head)?;
        // The nearest datacenter is the first.
        let own = agent["Config"]["Datacenter"].as_str().or(datacenters[0].as_str());
        let own = own.ok_or_else(|| self.invalid(path))?;
        let names = elements(&datacenters).iter().filter_map(serde_json::Value::as_str);
        for name in names.filter(|name| *name != own) {
            let advice = "not covered by this run: move each to a cluster of its own, and for lookups and failover \
                          run `quorate mirror run DATACENTER --standby --from ADDRESS`";
            self.note(Verdict::Step, Subject::Datacenters, advice, name, "");
        }
        if self.target.is_none() {
            let advice = "set `datacenter` to this name, and `listen_consul`, on all members";
            self.note(Verdict::Step, Subject::Cluster, advice, own, "");
        }
        let only_default = "only the default namespace and partition move: merge the others into them";
        let peers = "peerings do not move: run `quorate mirror run PEER --standby --from ADDRESS` for each";
        for (kind, verdict, advice) in [
            ("namespace", Verdict::Blocks, only_default),
            ("partition", Verdict::Blocks, only_default),
            ("peering", Verdict::Step, peers),
        ] {
            // Versions and editions without the feature respond with an error.
            let (_, list) = self.read(&format!("/v1/{kind}s")).await?;
            for element in elements(&list).iter().filter(|it| it["Name"] != "default") {
                self.note(verdict, Subject::Datacenters, advice, text(element, "Name"), kind);
            }
        }
        let config = &agent["DebugConfig"];
        Ok(access::Settings {
            datacenter: own.to_owned(),
            default_allows: [config, &config["ACLResolverSettings"]]
                .iter()
                .any(|it| it["ACLDefaultPolicy"] == "allow"),
            key_list_policy: config["ACLEnableKeyListPolicy"].as_bool().unwrap_or(true),
        })
    }

    /// The target, if this run writes.
    fn writable(&self) -> Option<&Target> {
        self.target.as_ref().filter(|_| !self.options.is_dry_run)
    }

    fn note(&self, verdict: Verdict, subject: Subject, advice: &'static str, name: &str, detail: &str) {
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
    /// Fails before anything is written, unless the cluster has the level and the token covers all keys.
    async fn open(side: Side) -> Result<Self, Error> {
        let Registry::Quorate(client) = &side.registry else {
            return Err(side.failed("it is not Quorate"));
        };
        let client = client.clone();
        let target = Self { side, client };
        if target.send(target.client.upgrade_status()).await?.level < LEVEL {
            return Err(target.side.failed(UPGRADE));
        }
        // Lists omit the keys that a token may not read.
        let access = target.send(target.client.access_report()).await?;
        let all: KeyPattern = "default/*".parse().expect("the pattern is valid");
        let mut rules = access.key_rules.iter();
        if access.status.enforced && !rules.any(|it| it.action() == KeyAction::Write && it.pattern().covers(&all)) {
            return Err(target
                .side
                .denied("a migration needs `key-write default/*`, as in the role admin"));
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
        if matches!(error.reason(), Some(Reason::Unimplemented | Reason::UpgradePending)) {
            return self.side.failed(UPGRADE);
        }
        let mut error = self.side.error(error);
        error
            .message
            .push_str("; then repeat the command, which keeps what is already copied");
        error
    }
}
