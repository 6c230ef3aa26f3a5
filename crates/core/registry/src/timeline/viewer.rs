//! Decides which events a caller sees.

use std::sync::LazyLock;

use quorate_model::{
    ClusterAction, Permission, ReadableServices, ServiceAction, ServiceKey,
    keys::{KeyAction, KeyPermission},
    traffic::Impairment,
};
use quorate_timeline::{Category, Event, Kind, Subject};

use crate::access::Grants;

/// The service whose instances are the nodes of the Consul API.
static NODES: LazyLock<ServiceKey> = LazyLock::new(|| ServiceKey {
    namespace: "consul".parse().expect("the name is valid"),
    service: "nodes".parse().expect("the name is valid"),
});

/// The permissions of a caller for events.
#[derive(Debug)]
pub(super) struct Viewer {
    grants: Grants,
    readable: ReadableServices,
    /// The previous verdict. A token may have hundreds of rules, and consecutive events often share their subject.
    previous: Option<(Subject, Category, Visibility)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Visibility {
    Hidden,
    WithoutAuthor,
    WithAuthor,
}

impl Viewer {
    pub(super) fn new(grants: Grants) -> Self {
        Self {
            readable: grants.readable(),
            grants,
            previous: None,
        }
    }

    pub(super) fn visibility(&mut self, event: &Event) -> Visibility {
        // The expiry of a token is an event of the next entry, whose author has not caused it.
        if (event.category, event.kind) == (Category::Access, Kind::Expired) && self.may_read(event) {
            return Visibility::WithoutAuthor;
        }
        if let Some((subject, category, visibility)) = &self.previous
            && (subject, *category) == (&event.subject, event.category)
        {
            return *visibility;
        }
        let visibility = if !self.may_read(event) {
            Visibility::Hidden
        } else if self.grants.allows(&operate(&event.subject).into()) {
            Visibility::WithAuthor
        } else {
            Visibility::WithoutAuthor
        };
        self.previous = Some((event.subject.clone(), event.category, visibility));
        visibility
    }

    /// Removes the cause on a node, unless the caller may read nodes: a registrant can name any node.
    pub(super) fn redact(&self, event: &mut Event) {
        let public = Impairment::NodeFails.description();
        if let Some(start) = event.explanation.find(public)
            && !self.readable.contains(&NODES)
        {
            event.explanation.to_mut().truncate(start + public.len());
        }
    }

    fn may_read(&self, event: &Event) -> bool {
        let allows = |permission: Permission| self.grants.allows(&permission.into());
        match (&event.subject, event.category) {
            (Subject::Service(service), _) => self.readable.contains(service),
            (Subject::Key(key), _) => {
                let permission = KeyPermission::Scope(KeyAction::Read, key.clone().into());
                self.grants.allows(&permission.into())
            }
            (Subject::Namespace(namespace), _) => self.readable.reaches(namespace),
            (Subject::Cluster, Category::Guard) if allows(Permission::AnyService(ServiceAction::Read)) => true,
            (Subject::Cluster, Category::Access) => allows(Permission::Cluster(ClusterAction::ManageAccess)),
            // The patterns of quotas name services and keys.
            (Subject::Cluster, Category::Quota) => allows(Permission::Cluster(ClusterAction::Manage)),
            (Subject::Cluster, _) => allows(Permission::Cluster(ClusterAction::Read)),
        }
    }
}

/// The permission to see the authors of the events of a subject.
fn operate(subject: &Subject) -> Permission {
    let action = ServiceAction::Operate;
    match subject {
        Subject::Service(service) => Permission::Service(action, service.clone()),
        Subject::Key(key) => Permission::Namespace(action, key.namespace.clone()),
        Subject::Namespace(namespace) => Permission::Namespace(action, namespace.clone()),
        Subject::Cluster => Permission::AllServices(action),
    }
}
