//! Every call between members names its cluster, sender and target. A call from another cluster, for another member, or
//! with the receiver's own id as the sender is rejected. Any other sender id is trusted.
//!
//! So a node that was started with the data of another cluster, or at the former address of another member, never takes
//! part in the raft of a cluster that it does not belong to.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::Mutex;
use quorate_model::{ClusterId, Identity, MemberAddress, MemberId, limits};
use quorate_proto::status::Reason;
use tonic::{
    Request, Status,
    metadata::MetadataMap,
    service::{Interceptor, interceptor::InterceptedService},
    transport::Channel,
};

use super::CallingMember;

const CLUSTER: &str = "quorate-cluster";
const FROM: &str = "quorate-from";
const TO: &str = "quorate-to";
const FROM_ADDRESS: &str = "quorate-from-address";

/// Maximum number of distinct problems that are logged. Foreign nodes can send any number of cluster ids.
const LOGGED_MAX: usize = 16;

/// The identity and address that this member sends with each call.
#[derive(Debug, Clone)]
pub(crate) struct SenderInfo {
    pub(crate) identity: Identity,
    /// The peer address that it advertises.
    pub(crate) peer_address: MemberAddress,
}

/// Interceptor that adds the identity and address of the sender, and the target, to every request.
#[derive(Debug, Clone)]
pub struct AttachIdentity {
    sender: SenderInfo,
    target: u64,
}

/// The peer address that each member sent with its last call to this one. Cheap to clone.
///
/// A process that starts with a copied data directory finds the other process with the same identity at that address.
#[derive(Debug, Clone, Default)]
pub(crate) struct SenderAddresses(Arc<Mutex<BTreeMap<MemberId, String>>>);

/// A channel that adds the identity of the sender to every request.
pub type IdentifiedChannel = InterceptedService<Channel, AttachIdentity>;

/// Interceptor that rejects requests from another cluster or for another member.
#[derive(Debug, Clone)]
pub struct CheckIdentity {
    identity: Identity,
    addresses: SenderAddresses,
    /// Problems that were logged already: a misconfigured node calls ten times a second.
    logged: Arc<Mutex<BTreeSet<String>>>,
}

/// Reason of a rejected call.
struct Refusal {
    reason: Reason,
    problem: String,
}

// === impl AttachIdentity ===

impl AttachIdentity {
    pub(crate) fn new(sender: SenderInfo, target: u64) -> Self {
        Self { sender, target }
    }
}

impl Interceptor for AttachIdentity {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let metadata = [
            (CLUSTER, self.sender.identity.cluster_id.to_string()),
            (FROM, self.sender.identity.member_id.to_string()),
            (TO, self.target.to_string()),
            (FROM_ADDRESS, self.sender.peer_address.to_string()),
        ];
        for (key, value) in metadata {
            let value = value.parse().expect("digits and addresses are valid metadata");
            request.metadata_mut().insert(key, value);
        }
        Ok(request)
    }
}

// === impl SenderAddresses ===

impl SenderAddresses {
    /// Returns the address in the last call of `member`, if there was one.
    pub(crate) fn last(&self, member: MemberId) -> Option<String> {
        self.lock().get(&member).cloned()
    }

    fn note(&self, metadata: &MetadataMap) {
        let address = metadata.get(FROM_ADDRESS).and_then(|address| address.to_str().ok());
        let (Some(member), Some(address)) = (sender(metadata), address) else {
            return;
        };
        let mut addresses = self.lock();
        if addresses.get(&member).is_some_and(|existing| existing == address) {
            return;
        }
        addresses.insert(member, address.to_owned());
        if addresses.len() > limits::MEMBERS_MAX {
            // Ids are allocated in ascending order: the member with the lowest one has most likely left.
            addresses.pop_first();
        }
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, BTreeMap<MemberId, String>> {
        self.0.lock()
    }
}

// === impl CheckIdentity ===

impl CheckIdentity {
    pub(crate) fn new(identity: Identity, addresses: SenderAddresses) -> Self {
        let logged = Arc::default();
        Self {
            identity,
            addresses,
            logged,
        }
    }

    /// Logs each problem once, up to the maximum number.
    fn log_once(&self, problem: &str) {
        let mut logged = self.logged.lock();
        if logged.len() < LOGGED_MAX && logged.insert(problem.to_owned()) {
            tracing::warn!(
                problem,
                "rejecting the calls of a node: check that each node has its own data directory and addresses, \
                 unless this node is replacing a member at the same address"
            );
        }
    }

    fn check(&self, metadata: &MetadataMap) -> Result<(), Refusal> {
        let cluster_id: ClusterId = parse_metadata(metadata, CLUSTER)?;
        let from: MemberId = parse_metadata(metadata, FROM)?;
        let to: MemberId = parse_metadata(metadata, TO)?;
        let own = self.identity;
        let refused = |reason, problem| Err(Refusal { reason, problem });
        if cluster_id != own.cluster_id {
            let problem = format!("this member belongs to cluster {}, not {cluster_id}", own.cluster_id);
            return refused(Reason::WrongCluster, problem);
        }
        if to != own.member_id {
            return refused(
                Reason::WrongMember,
                format!("this is member {}, not {to}", own.member_id),
            );
        }
        if from == own.member_id {
            let problem = format!("member {from} calls itself: two processes share an id or an address");
            return refused(Reason::WrongMember, problem);
        }
        Ok(())
    }
}

impl Interceptor for CheckIdentity {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        match self.check(request.metadata()) {
            Ok(()) => {
                self.addresses.note(request.metadata());
                Ok(request)
            }
            Err(Refusal { reason, problem }) => {
                self.log_once(&problem);
                Err(reason.status(problem))
            }
        }
    }
}

/// Returns the sender of a request that has passed the check.
pub(crate) fn sender(metadata: &MetadataMap) -> Option<MemberId> {
    metadata.get(FROM)?.to_str().ok()?.parse().ok()
}

/// Returns the sender of a request, whichever cluster and target the request names.
pub(super) fn calling_member(metadata: &MetadataMap) -> Option<CallingMember> {
    let identity = Identity {
        cluster_id: parse_metadata(metadata, CLUSTER).ok()?,
        member_id: sender(metadata)?,
    };
    let address = parse_metadata(metadata, FROM_ADDRESS).ok();
    Some(CallingMember { identity, address })
}

fn parse_metadata<T: std::str::FromStr>(metadata: &MetadataMap, key: &'static str) -> Result<T, Refusal> {
    let value = metadata.get(key).and_then(|value| value.to_str().ok()?.parse().ok());
    value.ok_or_else(|| Refusal {
        reason: Reason::InvalidArgument,
        problem: format!("the metadata {key} is missing or malformed"),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_fuzz::Fuzz;
    use tonic::metadata::MetadataValue;

    use super::*;

    fn identity(cluster: u128, member: u64) -> Identity {
        Identity {
            cluster_id: ClusterId::new(cluster),
            member_id: member.try_into().unwrap(),
        }
    }

    fn request_from(identity: Identity, target: u64) -> Request<()> {
        let sender = SenderInfo {
            identity,
            peer_address: "db.example:7400".parse().unwrap(),
        };
        AttachIdentity::new(sender, target).call(Request::new(())).unwrap()
    }

    fn check(identity: Identity) -> CheckIdentity {
        CheckIdentity::new(identity, SenderAddresses::default())
    }

    fn call(from: Identity, target: u64, receiver: Identity) -> Result<(), String> {
        match check(receiver).call(request_from(from, target)) {
            Ok(_) => Ok(()),
            Err(status) => Err(status.message().to_owned()),
        }
    }

    #[test]
    fn call_to_the_named_member_and_cluster_is_accepted() {
        assert_eq!(call(identity(7, 1), 2, identity(7, 2)), Ok(()));
    }

    #[test]
    fn call_with_wrong_cluster_target_or_sender_is_rejected() {
        assert!(
            call(identity(8, 1), 2, identity(7, 2))
                .unwrap_err()
                .contains("belongs to cluster")
        );
        assert!(
            call(identity(7, 1), 3, identity(7, 2))
                .unwrap_err()
                .contains("this is member 2")
        );
        assert!(
            call(identity(7, 2), 2, identity(7, 2))
                .unwrap_err()
                .contains("calls itself")
        );
    }

    #[test]
    fn each_problem_is_logged_once_up_to_a_limit() {
        let check = check(identity(7, 2));
        let logged = || check.logged.lock().len();
        let call = |cluster| {
            check.clone().call(request_from(identity(cluster, 1), 2)).unwrap_err();
        };
        call(8);
        call(8);
        assert_eq!(logged(), 1);
        (9..200).for_each(call);
        assert_eq!(logged(), LOGGED_MAX);
    }

    #[test]
    fn call_without_identity_metadata_is_rejected() {
        let status = check(identity(7, 2)).call(Request::new(())).unwrap_err();
        assert_eq!(Reason::of(&status), Reason::InvalidArgument);
    }

    #[test]
    fn last_address_of_each_sender_is_kept_up_to_a_limit() {
        let addresses = SenderAddresses::default();
        let mut check = CheckIdentity::new(identity(7, 1), addresses.clone());
        let members = limits::MEMBERS_MAX as u64;
        for member in 2..members + 3 {
            check.call(request_from(identity(7, member), 1)).unwrap();
        }
        check.call(request_from(identity(8, 3), 1)).unwrap_err();
        let last = |member: u64| addresses.last(member.try_into().unwrap());
        assert_eq!(last(3).as_deref(), Some("db.example:7400"));
        assert_eq!(last(2), None);
    }

    #[test]
    fn damaged_identity_metadata_is_rejected() {
        let (sender, receiver) = (identity(7, 1), identity(7, 2));
        let valid = request_from(sender, 2);
        for name in [CLUSTER, FROM, TO, FROM_ADDRESS] {
            let value = valid.metadata().get(name).unwrap().as_bytes().to_vec();
            Fuzz::new("CheckIdentity::check", Just(value)).decodes(|bytes| {
                let Ok(value) = MetadataValue::try_from(bytes) else {
                    return false;
                };
                let mut metadata = valid.metadata().clone();
                metadata.insert(name, value);
                let mut request = Request::new(());
                *request.metadata_mut() = metadata;
                check(receiver).call(request).is_ok()
            });
        }
    }
}
