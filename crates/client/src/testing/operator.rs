//! Mock service for operators.

use quorate_proto::cluster::{self as cluster_pb, operator_server::Operator};
use tonic::{Request, Response, Status};

use super::MockMember;

#[tonic::async_trait]
impl Operator for MockMember {
    unscripted! {
        cluster_pb:
        set_host_availability SetHostAvailabilityRequest SetHostAvailabilityResponse,
        await_propagation AwaitPropagationRequest AwaitPropagationResponse,
        set_override SetOverrideRequest SetOverrideResponse,
        clear_override ClearOverrideRequest ClearOverrideResponse,
        list_overrides ListOverridesRequest ListOverridesResponse,
        set_service_settings SetServiceSettingsRequest SetServiceSettingsResponse,
        get_service_settings GetServiceSettingsRequest GetServiceSettingsResponse,
        list_guards ListGuardsRequest ListGuardsResponse,
        raise_guard RaiseGuardRequest RaiseGuardResponse,
        drop_guard DropGuardRequest DropGuardResponse;
    }
}
