//! Finds origins for the front ends that show them as datacenters.

use quorate_model::{NamespaceName, OriginName};

use crate::ReadableCatalog;

impl ReadableCatalog {
    /// Whether an origin has copies in a namespace, regardless of permissions: a reader of one service must get an
    /// empty response, and not an error, while that service has no copies.
    pub fn has_origin(&self, namespace: &NamespaceName, name: &OriginName) -> bool {
        self.state.has_origin(namespace, name)
    }
}
