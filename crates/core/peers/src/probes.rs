//! Requests between members about probes of instances.

use std::{collections::BTreeMap, fmt, sync::Arc};

use async_recursion::async_recursion as boxed;
use futures::future::BoxFuture;
use quorate_consensus::peer_network::{ChannelPurpose, Malformed, describe};
use quorate_model::{CheckName, CheckOutput, InstanceKey, MemberId, Revision, Verdict};
use quorate_proto::peer::{self as pb, run_probe_response::Result as WireResult};
use tonic::{Request, Response, Status};

use crate::PeerClient;

/// Maximum number of checks in an announcement: 1 MB. A member with more announces the first ones.
const ANNOUNCED_CHECKS_MAX: usize = 100_000;

/// Probes may last for their whole timeout.
const CONNECTION: ChannelPurpose = ChannelPurpose::Service("probes");

/// A request to probe an instance once.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeRequest {
    /// The instance.
    pub key: InstanceKey,
    /// Its check.
    pub check: CheckName,
    /// The last change of the instance, which the member must have applied.
    pub revision: Revision,
}

/// The result of a probe if the instance has responded. The error is the reason why the member has not run the probe.
pub type ProbeOutcome = Result<Option<(Verdict, CheckOutput)>, String>;

/// The members that run checks in the place of the assigned one, by the hash of the check.
pub type Substitutes = BTreeMap<u64, MemberId>;

/// Handles requests of other members about probes. Implemented by the application.
pub trait ProbeHandler: Send + Sync + 'static {
    /// Probes an instance once.
    fn run(&self, request: ProbeRequest) -> BoxFuture<'static, ProbeOutcome>;

    /// Records the checks of `member` that other members run.
    fn note_moved(&self, member: MemberId, substitutes: Substitutes);
}

// === impl PeerClient ===

impl PeerClient {
    /// Asks `member` to probe an instance. The caller limits the time.
    #[boxed]
    pub async fn request_probe(self, member: MemberId, request: ProbeRequest) -> ProbeOutcome {
        let mut client = pb::probes_client::ProbesClient::new(self.channel(member, CONNECTION)?);
        let response = client.run(request_to_wire(&request)).await;
        let response = response.map_err(|status| describe(&status))?;
        Ok(response.into_inner().result.map(result_from_wire))
    }

    /// Sends the checks of this member that others run to `member`. The caller limits the time.
    #[boxed]
    pub async fn announce_moved_checks(self, member: MemberId, substitutes: &Substitutes) -> Result<(), String> {
        let mut client = pb::probes_client::ProbesClient::new(self.channel(member, CONNECTION)?);
        let request = moved_to_wire(self.consensus.identity().member_id, substitutes);
        let response = client.announce_moved(request).await;
        response.map(drop).map_err(|status| describe(&status))
    }
}

// === The gRPC service ===

pub(crate) struct ProbesService(pub(crate) Arc<dyn ProbeHandler>);

#[tonic::async_trait]
impl pb::probes_server::Probes for ProbesService {
    async fn run(&self, request: Request<pb::RunProbeRequest>) -> Result<Response<pb::RunProbeResponse>, Status> {
        let outcome = self.0.run(request_from_wire(request.into_inner())?).await;
        let result = outcome.map_err(Status::unavailable)?.map(result_to_wire);
        Ok(Response::new(pb::RunProbeResponse { result }))
    }

    async fn announce_moved(
        &self,
        request: Request<pb::AnnounceMovedRequest>,
    ) -> Result<Response<pb::AnnounceMovedResponse>, Status> {
        let (member, substitutes) = moved_from_wire(request.into_inner())?;
        self.0.note_moved(member, substitutes);
        Ok(Response::new(pb::AnnounceMovedResponse {}))
    }
}

// === Messages ===

fn malformed(problem: impl fmt::Display) -> Malformed {
    Malformed::new(&problem.to_string())
}

fn request_to_wire(request: &ProbeRequest) -> pb::RunProbeRequest {
    pb::RunProbeRequest {
        namespace: request.key.namespace.to_string(),
        service: request.key.service.to_string(),
        id: request.key.id.to_string(),
        check: request.check.to_string(),
        revision: request.revision.get(),
    }
}

fn request_from_wire(message: pb::RunProbeRequest) -> Result<ProbeRequest, Malformed> {
    Ok(ProbeRequest {
        key: InstanceKey {
            namespace: message.namespace.try_into().map_err(malformed)?,
            service: message.service.try_into().map_err(malformed)?,
            id: message.id.try_into().map_err(malformed)?,
        },
        check: message.check.try_into().map_err(malformed)?,
        revision: Revision::new(message.revision),
    })
}

fn result_to_wire((verdict, output): (Verdict, CheckOutput)) -> WireResult {
    match verdict {
        Verdict::Passing => WireResult::Passing(output.to_string()),
        Verdict::Warning => WireResult::Warning(output.to_string()),
        Verdict::Critical => WireResult::Critical(output.to_string()),
    }
}

fn result_from_wire(result: WireResult) -> (Verdict, CheckOutput) {
    let (verdict, output) = match result {
        WireResult::Passing(output) => (Verdict::Passing, output),
        WireResult::Warning(output) => (Verdict::Warning, output),
        WireResult::Critical(output) => (Verdict::Critical, output),
    };
    (verdict, CheckOutput::from_lossy(&output))
}

fn moved_to_wire(member: MemberId, substitutes: &Substitutes) -> pb::AnnounceMovedRequest {
    let announced = substitutes.iter().take(ANNOUNCED_CHECKS_MAX);
    let (checks, substitutes) = announced.map(|(check, member)| (*check, member.get())).unzip();
    pb::AnnounceMovedRequest {
        member_id: member.get(),
        checks,
        substitutes,
    }
}

fn moved_from_wire(message: pb::AnnounceMovedRequest) -> Result<(MemberId, Substitutes), Malformed> {
    if message.checks.len() != message.substitutes.len() || message.checks.len() > ANNOUNCED_CHECKS_MAX {
        return Err(malformed("too many checks, or not one member for each"));
    }
    let member = |id: u64| MemberId::try_from(id).map_err(malformed);
    let moved = message.checks.into_iter().zip(message.substitutes);
    let moved = moved.map(|(check, id)| member(id).map(|member| (check, member)));
    Ok((member(message.member_id)?, moved.collect::<Result<_, _>>()?))
}

#[cfg(test)]
mod tests {
    use proptest::{collection::btree_map, prelude::*};
    use prost::Message as _;
    use quorate_fuzz::Fuzz;

    use super::*;

    #[test]
    fn results_keep_their_verdict_and_output() {
        for verdict in [Verdict::Passing, Verdict::Warning, Verdict::Critical] {
            let result = (verdict, CheckOutput::from_lossy("HTTP 429"));
            assert_eq!(result_from_wire(result_to_wire(result.clone())), result);
        }
    }

    #[test]
    fn request_from_wire_rejects_damaged_messages() {
        let requests = (["[a-z]{1,9}"; 4], any::<u64>()).prop_map(|([namespace, service, id, check], revision)| {
            pb::RunProbeRequest {
                namespace,
                service,
                id,
                check,
                revision,
            }
            .encode_to_vec()
        });
        let encode = |request: ProbeRequest| request_to_wire(&request).encode_to_vec();
        let decode = |bytes: &[u8]| request_from_wire(pb::RunProbeRequest::decode(bytes).ok()?).ok();
        Fuzz::new("request_from_wire", requests).round_trips(decode, encode);
    }

    #[test]
    fn result_from_wire_accepts_damaged_outputs() {
        let responses = ".{0,300}".prop_map(|output| {
            let result = Some(WireResult::Critical(output));
            pb::RunProbeResponse { result }.encode_to_vec()
        });
        Fuzz::new("result_from_wire", responses).decodes(|bytes| {
            pb::RunProbeResponse::decode(bytes).is_ok_and(|message| message.result.map(result_from_wire).is_some())
        });
    }

    #[test]
    fn moved_from_wire_rejects_damaged_messages() {
        let id = || (1..=u64::MAX).prop_map(|id| MemberId::try_from(id).unwrap());
        let lists = (id(), btree_map(any::<u64>(), id(), 0..5));
        let encode = |(member, moved): (MemberId, Substitutes)| moved_to_wire(member, &moved).encode_to_vec();
        let decode = |bytes: &[u8]| moved_from_wire(pb::AnnounceMovedRequest::decode(bytes).ok()?).ok();
        Fuzz::new("moved_from_wire", lists.prop_map(encode)).round_trips(decode, encode);
    }
}
