//! Starts the workers when both clusters are identified, and replaces them when an identity changes.

use std::{rc::Rc, time::Duration};

use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use quorate_client::{
    Builder, Client, Error,
    model::{InstanceSearch, NamespaceName},
};
use tokio::time::sleep;

use crate::{
    api::Api,
    args::Args,
    export::Export,
    feed::PROGRESS_INTERVAL,
    identity::{Identity, NameKey, Unidentified},
    import::Import,
    listener,
    problem::Problem,
    report::{Report, Scope},
    worker,
};

/// The interval between the checks of both identities. They also detect an API server that has lost its storage, and
/// still serves watches from its memory.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The pause after a failed check.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

struct Supervisor<'a> {
    args: &'a Args,
    api: Api,
    builder: Builder,
    client: Client,
    key: NameKey,
    connection: Rc<Scope>,
    imports: Vec<(&'a NamespaceName, Rc<Scope>)>,
    exports: Vec<(&'a NamespaceName, Rc<Scope>)>,
}

/// Returns after a single pass, or with an error that a retry cannot repair.
pub(crate) async fn run(args: &Args) -> Result<(), String> {
    let builder = args.quorate.builder()?.client_id(args.cluster_name.owner());
    let builder = builder.progress_interval(PROGRESS_INTERVAL);
    let mut report = Report::default();
    let connection = report.add("connection", "");
    let imports = args.import_namespaces().into_iter();
    let exports = args.export_namespaces().into_iter();
    let client = build(builder.clone().operator(true))?;
    let supervisor = Supervisor {
        args,
        api: args.kubernetes.api()?,
        key: NameKey::new(&client, &args.cluster_name),
        client,
        builder,
        connection,
        imports: imports
            .map(|name| (name, report.add("import", name.as_str())))
            .collect(),
        exports: exports
            .map(|name| (name, report.add("export", name.as_str())))
            .collect(),
    };
    if args.is_single_pass() {
        return supervisor.run_once().await;
    }
    let listener = listener::bind(args.listen).await?;
    tokio::select! {
        result = supervisor.run_forever() => result,
        () = listener::serve(&listener, &report) => Ok(()),
    }
}

impl Supervisor<'_> {
    async fn run_once(&self) -> Result<(), String> {
        let incomplete = || "the run is incomplete: see the problems above".to_owned();
        let identity = self.identify().await?.ok_or_else(incomplete)?;
        if !self.run_workers(&identity).await? {
            return Err(incomplete());
        }
        if self.args.purge && !self.args.only_matching {
            self.release_name().await.map_err(|problem| problem.message)?;
        }
        Ok(())
    }

    /// Keeps the name while it has imports, which another cluster with that name would remove.
    async fn release_name(&self) -> Result<(), Problem> {
        let remaining = self.find_other_import().await;
        if let Some(namespace) = remaining.map_err(|error| Problem::of_quorate("search for other imports", &error))? {
            tracing::warn!(
                "the cluster name stays bound, because imports remain; add --import {namespace} to remove them"
            );
            return Ok(());
        }
        if !self.args.dry_run {
            self.key.release().await?;
        }
        worker::print(&[format!("delete key {}", self.key)]);
        Ok(())
    }

    /// Searches the namespaces that the token may read, and that `--import` does not name.
    async fn find_other_import(&self) -> Result<Option<NamespaceName>, Error> {
        let namespaces = match self.client.list_namespaces().await {
            Err(Error::AccessDenied { .. }) => return Ok(None),
            result => result?.value,
        };
        let owner = Some(self.args.cluster_name.owner());
        let purged = self.args.import_namespaces();
        for namespace in namespaces.iter().filter(|namespace| !purged.contains(&namespace.name)) {
            let mut search = InstanceSearch::default();
            search.namespace = Some(namespace.name.clone());
            let instances = self.client.find_instances(&search).await?.value;
            if instances.iter().any(|instance| instance.spec().holder().owner == owner) {
                return Ok(search.namespace);
            }
        }
        Ok(None)
    }

    async fn run_forever(&self) -> Result<(), String> {
        let mut identity = self.next_identity(None).await?;
        loop {
            tracing::info!(
                "syncing Kubernetes cluster {} with Quorate cluster {}",
                identity.kubernetes,
                identity.quorate
            );
            let next = tokio::select! {
                next = self.next_identity(Some(&identity)) => next?,
                result = self.run_workers(&identity) => return result.map(drop),
            };
            identity = next;
            for (_, scope) in self.imports.iter().chain(&self.exports) {
                scope.clear();
            }
        }
    }

    /// Checks both sides until they have another identity than `known`.
    async fn next_identity(&self, known: Option<&Identity>) -> Result<Identity, String> {
        loop {
            match self.identify().await? {
                Some(identity) if Some(&identity) != known => return Ok(identity),
                Some(_) => sleep(CHECK_INTERVAL).await,
                None => sleep(RETRY_INTERVAL).await,
            }
        }
    }

    async fn identify(&self) -> Result<Option<Identity>, String> {
        let (identity, problems) = match self.key.identify(&self.api, !self.args.is_single_pass()).await {
            Ok(identity) => (Some(identity), Vec::new()),
            Err(Unidentified::Failed(problems)) => (None, problems),
            Err(Unidentified::NameTaken(message)) => return Err(message),
        };
        self.connection.set_problems(None, problems);
        self.connection.set_current(identity.is_some());
        Ok(identity)
    }

    /// Returns whether all workers have completed their single pass.
    async fn run_workers(&self, identity: &Identity) -> Result<bool, String> {
        // These clients never switch to another cluster, whose catalog would look like a change.
        let builder = self.builder.clone().cluster_id(identity.quorate);
        // The import reads only its own instances, which does not make it a caller of their services.
        let importer = build(builder.clone().operator(true))?;
        let exporter = build(builder)?;
        let args = self.args;
        let connection = &*self.connection;
        let workers = FuturesUnordered::new();
        for (namespace, scope) in &self.imports {
            let import = Import::new(args, &self.api, &importer, namespace, identity);
            workers.push(worker::run(import, args, scope, connection).boxed_local());
        }
        for (namespace, scope) in &self.exports {
            let export = Export::new(args, &self.api, &exporter, namespace, identity);
            workers.push(worker::run(export, args, scope, connection).boxed_local());
        }
        Ok(!workers.collect::<Vec<bool>>().await.contains(&false))
    }
}

fn build(builder: Builder) -> Result<Client, String> {
    builder.build().map_err(|error| error.to_string())
}
