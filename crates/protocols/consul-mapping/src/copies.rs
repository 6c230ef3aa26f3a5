//! Copies from other registries, as the Consul API and DNS show them.

use quorate_model::ResolvedInstance;

/// The metadata key with the origin of a copy. Consul allows no dots in keys.
pub const ORIGIN_KEY: &str = "quorate-origin";

/// The instance as a read of one origin shows it: only copies of that origin, and idle ones as available.
pub fn of_origin(mut instance: ResolvedInstance, origin: &str) -> Option<ResolvedInstance> {
    if instance.origin()?.name.as_str() != origin {
        return None;
    }
    instance.standing = instance.standing.activated();
    Some(instance)
}
