//! Generated gRPC clients with the response size limit of this crate.

use quorate_proto::{
    cluster::operator_client::OperatorClient,
    registry::{keys_client::KeysClient, leases_client::LeasesClient, registry_client::RegistryClient},
};

use super::MemberService;

/// The largest accepted response, in bytes. The 10,000 instances of the largest possible service fit if their average
/// size is below 6 KiB.
pub(crate) const RESPONSE_LEN_MAX: usize = 64 << 20;

pub(crate) fn registry_client(channel: MemberService) -> RegistryClient<MemberService> {
    RegistryClient::new(channel).max_decoding_message_size(RESPONSE_LEN_MAX)
}

pub(crate) fn keys_client(channel: MemberService) -> KeysClient<MemberService> {
    KeysClient::new(channel).max_decoding_message_size(RESPONSE_LEN_MAX)
}

pub(crate) fn leases_client(channel: MemberService) -> LeasesClient<MemberService> {
    LeasesClient::new(channel).max_decoding_message_size(RESPONSE_LEN_MAX)
}

/// Creates a client for responses that may list many laggards.
pub(crate) fn operator_client(channel: MemberService) -> OperatorClient<MemberService> {
    OperatorClient::new(channel).max_decoding_message_size(RESPONSE_LEN_MAX)
}
