//! Decides which events a caller sees.

use quorate_model::{
    ClusterAction, Permission, ReadableServices, ServiceAction,
    keys::{KeyAction, KeyPermission},
};
use quorate_timeline::{Category, Event, Subject};

use crate::access::Grants;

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
