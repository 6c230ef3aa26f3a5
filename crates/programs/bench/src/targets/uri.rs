//! Addresses in the form that gRPC channels take.

use quorate_model::MemberAddress;

/// Formats an address as the URI of a gRPC channel.
pub fn uri(address: &MemberAddress) -> String {
    format!("http://{address}")
}
