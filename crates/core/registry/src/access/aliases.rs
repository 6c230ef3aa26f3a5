//! The other services under whose names clients of the Eureka API find an instance.
//!
//! An instance receives the traffic for each of its aliases. So a write needs the permission to register these services,
//! in every API.

use std::sync::LazyLock;

use quorate_model::{Metadata, MetadataKey, Permission, ServiceAction, ServiceKey, ServiceName};
use quorate_state::Mutation;

/// The metadata key with the aliases, which are separated by commas.
pub const ALIASES_KEY: &str = "eureka.aliases";

/// The aliases of an instance. Further ones have no effect, so that a write needs few permissions.
pub const ALIASES_MAX: usize = 16;

static KEY: LazyLock<MetadataKey> = LazyLock::new(|| ALIASES_KEY.parse().expect("the key is valid"));

/// The aliases of an instance with this metadata.
pub fn aliases(metadata: &Metadata) -> impl Iterator<Item = ServiceName> {
    let names = metadata.get(&KEY).into_iter().flat_map(|list| list.as_str().split(','));
    names.take(ALIASES_MAX).filter_map(|name| name.parse().ok())
}

/// The permissions for a mutation: that for its instance, and those for the aliases that it sets.
pub(super) fn permissions(mutation: &Mutation) -> impl Iterator<Item = Permission> {
    let metadata = match mutation {
        Mutation::Register { spec, .. } => Some(spec.metadata()),
        Mutation::Update { patch, .. } => patch.metadata.as_ref(),
        Mutation::Deregister { .. }
        | Mutation::SetAvailability { .. }
        | Mutation::ForceAvailability { .. }
        | Mutation::ReportCheck { .. } => None,
    };
    let of_aliases = metadata.into_iter().flat_map(aliases).map(|service| {
        let namespace = mutation.key().namespace.clone();
        Permission::Service(ServiceAction::Register, ServiceKey { namespace, service })
    });
    [mutation.permission()].into_iter().chain(of_aliases)
}

#[cfg(test)]
mod tests {
    use quorate_model::{InstanceKey, InstancePatch};

    use super::*;
    use crate::access::Needs;

    #[test]
    fn write_needs_the_permission_to_register_each_alias() {
        let mutation = Mutation::Update {
            key: InstanceKey {
                namespace: "default".parse().unwrap(),
                service: "canary".parse().unwrap(),
                id: "1".parse().unwrap(),
            },
            generation: None,
            patch: InstancePatch {
                metadata: Some(Metadata::parse([(ALIASES_KEY, "shop,,not a name,cart")]).unwrap()),
                ..InstancePatch::default()
            },
        };
        let needed = Needs::of_mutation(&mutation).permissions;
        assert_eq!(
            needed.iter().map(ToString::to_string).collect::<Vec<_>>(),
            [
                "register default/canary",
                "register default/shop",
                "register default/cart"
            ]
        );
    }
}
