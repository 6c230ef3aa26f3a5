//! `Joining.Recall`: a starting member requests the last position that it has acknowledged to another member.

use std::{sync::Arc, time::Duration};

use quorate_model::{Identity, MemberAddress};
use quorate_proto::peer as pb;

use super::{Connector, PeerRequestError, forward, wire};
use crate::acked_positions::{AckedPosition, AckedPositions};

/// The data that a member has about another one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RecallReport {
    pub(crate) acknowledged: Option<AckedPosition>,
    /// The peer address in the last call of that member.
    pub(crate) last_address: Option<MemberAddress>,
}

/// Requests the data that the member at `address` has about `own`.
pub(crate) async fn recall(
    connector: &Arc<dyn Connector>,
    address: &MemberAddress,
    own: Identity,
    time_left: Duration,
) -> Result<RecallReport, PeerRequestError> {
    let request = pb::RecallRequest {
        cluster_id: own.cluster_id.to_string(),
        member_id: own.member_id.get(),
        // The receiver must not forward the request: each member is asked separately.
        quota: 0,
    };
    let mut client = forward::joining_client(connector, address);
    let response = forward::send_request(address, time_left, client.recall(request)).await?;
    let acknowledged = acknowledged(&response).map_err(|error| PeerRequestError::Refused {
        address: address.clone(),
        problem: error.to_string(),
    })?;
    Ok(RecallReport {
        acknowledged,
        last_address: response.last_address.parse().ok(),
    })
}

fn acknowledged(response: &pb::RecallResponse) -> Result<Option<AckedPosition>, wire::Malformed> {
    let log_id = response.acknowledged.map(wire::log_id_from_wire).transpose()?;
    let term = response.acknowledged_in_term;
    Ok(log_id.map(|log_id| AckedPosition { log_id, term }))
}

/// Adds the acknowledged position of `member` to a response.
pub(super) fn add_acknowledged(response: &mut pb::RecallResponse, positions: &AckedPositions, member: u64) {
    if let Some(acked) = positions.highest(member) {
        response.acknowledged = Some(wire::log_id_to_wire(&acked.log_id));
        response.acknowledged_in_term = acked.term;
    }
}

#[cfg(test)]
mod tests {
    use proptest::{option, prelude::*};
    use prost::Message as _;
    use quorate_fuzz::Fuzz;

    use super::*;
    use crate::type_config::{LeaderId, LogId};

    #[test]
    fn acknowledged_position_round_trips() {
        let leadership = LeaderId { term: 7, node_id: 1 };
        let log_id = LogId::new(LeaderId { term: 6, node_id: 2 }, 300);
        let positions = AckedPositions::default();
        positions.note(3, leadership, log_id);
        let mut response = pb::RecallResponse::default();
        add_acknowledged(&mut response, &positions, 4);
        assert_eq!(acknowledged(&response).unwrap(), None);
        add_acknowledged(&mut response, &positions, 3);
        assert_eq!(
            acknowledged(&response).unwrap(),
            Some(AckedPosition { log_id, term: 7 })
        );
    }

    #[test]
    fn acknowledged_rejects_damaged_messages() {
        let log_id = any::<(u64, u64, u32)>().prop_map(|(term, member_id, index)| pb::LogId {
            term,
            member_id,
            index: index.into(),
        });
        let responses = (option::of(log_id), any::<u64>()).prop_map(|(acknowledged, acknowledged_in_term)| {
            let response = pb::RecallResponse {
                acknowledged,
                acknowledged_in_term,
                removed: false,
                last_address: String::new(),
            };
            response.encode_to_vec()
        });
        Fuzz::new("acknowledged", responses).decodes(|bytes| {
            let response = pb::RecallResponse::decode(bytes);
            response.is_ok_and(|response| acknowledged(&response).is_ok())
        });
    }
}
