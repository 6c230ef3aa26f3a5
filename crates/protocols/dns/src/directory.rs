//! Indexes for questions that the order of the catalog does not answer.
//!
//! An index that follows each change would cost every member time and memory. These are created when a query needs one.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::{
    FutureExt as _,
    future::{BoxFuture, Shared},
};
use parking_lot::Mutex;
use quorate_consul_mapping::{
    attributes::{self, SERVICES, ServiceId},
    names,
};
use quorate_model::{ReadableServices, Revision};
use quorate_registry::{ReadableCatalog, domain_name::Selection};
use tokio::{task::spawn_blocking, time::Instant};

/// After a change of the catalog, an index is used for this many times as long as its creation took. So it takes at most
/// a hundredth of a processor, and that of a small catalog is almost current.
const AGE_FACTOR: u32 = 100;

/// The limit of that time: as long as clients cache a response by default.
const AGE_MAX: Duration = Duration::from_secs(5);

/// The names in an index. The limit keeps it below 100 MiB even with the longest ones.
const NAMES_MAX: usize = 250_000;

/// Names in lower case, each with its exact spelling. A name that is only above others has none.
type Names = HashMap<String, Option<String>>;

/// The indexes.
#[derive(Debug, Default)]
pub(crate) struct Directory {
    /// Names of services with dots, each followed by a slash and its namespace.
    services: Index,
    /// The nodes of the Consul API that have a record, or a host name instead of an address.
    nodes: Index,
}

#[derive(Debug, Default)]
struct Index(Mutex<Option<Created>>);

#[derive(Debug)]
struct Created {
    /// With the time until which the names are usable after a change of the catalog.
    names: Shared<BoxFuture<'static, (Arc<Names>, Instant)>>,
    revision: Revision,
    readable: ReadableServices,
}

/// What a name is among the nodes.
#[derive(Debug)]
pub(crate) enum NodeName {
    /// The node with this spelling.
    Node(String),
    /// A name above that of a node.
    Above,
    Unknown,
}

// === impl Directory ===

impl Directory {
    /// Whether the name of a readable service ends with a dot and the selected name.
    pub(crate) async fn is_above_service(&self, catalog: &ReadableCatalog, selection: &Selection) -> bool {
        let name = format!("{}/{}", names::decode(selection.service.as_str()), selection.namespace);
        let names = self.services.recent(catalog, services).await;
        names.contains_key(&name.to_ascii_lowercase())
    }

    /// Finds a node that the caller may see by its name in lower case. `members` are the hosts of the members.
    pub(crate) async fn node(&self, catalog: &ReadableCatalog, members: Vec<String>, name: &str) -> NodeName {
        let mut of_members = Names::new();
        for host in members {
            add(&mut of_members, host);
        }
        let of_catalog = self.nodes.recent(catalog, nodes).await;
        match of_members.get(name).max(of_catalog.get(name)) {
            Some(Some(node)) => NodeName::Node(node.clone()),
            Some(None) => NodeName::Above,
            None => NodeName::Unknown,
        }
    }
}

// === impl Index ===

impl Index {
    /// Queries share the creation of an index, and continue together. In the queue of a lock, a flood would pile up.
    fn recent(
        &self,
        catalog: &ReadableCatalog,
        create: fn(&ReadableCatalog) -> Names,
    ) -> impl Future<Output = Arc<Names>> {
        let mut created = self.0.lock();
        created.take_if(|it| {
            let has_expired = || {
                it.names
                    .clone()
                    .now_or_never()
                    .is_some_and(|(_, until)| until <= Instant::now())
            };
            it.readable != *catalog.readable() || it.revision < catalog.revision() && has_expired()
        });
        let created = created.get_or_insert_with(|| {
            let started = Instant::now();
            let source = catalog.clone();
            let creating = spawn_blocking(move || {
                let names = Arc::new(create(&source));
                (names, Instant::now() + AGE_MAX.min(started.elapsed() * AGE_FACTOR))
            });
            Created {
                names: creating
                    .map(move |it| it.unwrap_or((Arc::default(), started)))
                    .boxed()
                    .shared(),
                revision: catalog.revision(),
                readable: catalog.readable().clone(),
            }
        });
        created.names.clone().map(|(names, _)| names)
    }
}

fn services(catalog: &ReadableCatalog) -> Names {
    let mut all = Names::new();
    for key in catalog.all_services().filter(|key| key.service.as_str().contains('.')) {
        for name in [key.service.to_string(), names::decode(key.service.as_str())] {
            add_above(&mut all, &format!("{name}/{}", key.namespace), name.len());
        }
    }
    all
}

fn nodes(catalog: &ReadableCatalog) -> Names {
    let mut all = Names::new();
    let records = attributes::records();
    for key in catalog.services(&SERVICES).chain([&records]) {
        // The address of a copy's node is unknown.
        for instance in catalog.instances(key).iter().filter(|it| it.origin().is_none()) {
            let ServiceId { node, .. } = ServiceId::of(instance);
            let has_record =
                || attributes::node_key(&node).is_ok_and(|key| catalog.referenced_instance(&key).is_some());
            if node.parse::<std::net::IpAddr>().is_err() || has_record() {
                add(&mut all, node);
            }
        }
    }
    all
}

/// Adds a name and those above it.
fn add(all: &mut Names, name: String) {
    if all.len() < NAMES_MAX {
        add_above(all, &name, name.len());
        all.entry(name.to_ascii_lowercase()).or_default().get_or_insert(name);
    }
}

/// Adds the rest of a name after each dot in its first `len` bytes.
fn add_above(all: &mut Names, name: &str, len: usize) {
    for (dot, _) in name[..len].match_indices('.') {
        if all.len() < NAMES_MAX {
            all.entry(name[dot + 1..].to_ascii_lowercase()).or_default();
        }
    }
}
