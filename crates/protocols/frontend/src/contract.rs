//! The descriptors of the contract.

use std::sync::LazyLock;

use prost_reflect::{DescriptorPool, MessageDescriptor, MethodDescriptor};
use quorate_proto::DESCRIPTORS;

/// The package for calls between members.
#[cfg(test)]
const PEER_PACKAGE: &str = "quorate.peer.v1";

/// All packages.
pub(crate) static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(DESCRIPTORS).expect("the descriptors are generated, and checked by a test")
});

/// The method `name`, such as `quorate.registry.v1.Registry/Resolve`.
pub(crate) fn method(name: &str) -> Option<MethodDescriptor> {
    let (service, method) = name.split_once('/')?;
    let service = POOL.get_service_by_name(service)?;
    service.methods().find(|candidate| candidate.name() == method)
}

/// The message `name`, such as `quorate.registry.v1.Instance`.
pub(crate) fn message(name: &str) -> Option<MessageDescriptor> {
    POOL.get_message_by_name(name)
}

/// The paths of all methods that clients can call, such as `/quorate.registry.v1.Registry/Resolve`.
#[cfg(test)]
pub(crate) fn public_methods() -> impl Iterator<Item = String> {
    let services = POOL.services().filter(|service| service.package_name() != PEER_PACKAGE);
    services.flat_map(|service| {
        let methods = service
            .methods()
            .map(|method| format!("/{}/{}", service.full_name(), method.name()));
        methods.collect::<Vec<_>>()
    })
}
