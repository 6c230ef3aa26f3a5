//! Reads at a member that is behind the majority, for clients that cannot see the staleness of a response.

use quorate_model::MemberId;
use quorate_peers::DnsQuery;
use quorate_peers::PeerClient;
use quorate_state::Sender;

use crate::{Caller, CallerRegistry, Credential, Registry, RequestSource};

impl CallerRegistry {
    /// Whether this member was up to date within the last seconds. Cheap.
    pub fn is_ready(&self) -> bool {
        self.shared.readiness.is_ready()
    }

    /// The reachable voters that work with a quorum, the best first. Empty while this member leads.
    pub fn peers_with_quorum(&self) -> Vec<MemberId> {
        self.shared.consensus.monitoring().peers_with_quorum()
    }

    /// Identifies the caller to other members, if its token is valid.
    pub fn identity_for_peers(&self) -> Option<Sender> {
        (self.caller).sender(self.shared.consensus.view().access(), self.shared.clock.wall_ms())
    }

    /// Asks `member` to answer a DNS query. The caller limits the time.
    pub async fn forward_dns_query(&self, member: MemberId, query: DnsQuery) -> Result<Vec<u8>, String> {
        PeerClient::new(&self.shared.consensus)
            .forward_dns_query(member, query)
            .await
    }
}

impl Registry {
    /// The caller that another member has authenticated. The state of this member determines its permissions.
    pub fn authenticate_for_peer(&self, sender: &Sender, source: RequestSource) -> Caller {
        let state = self.shared.consensus.view();
        let credential = match sender {
            Sender::Administrator => Credential::Administrator,
            Sender::Token(id) => {
                (state.access().token(*id)).map_or(Credential::None, |it| Credential::Token(*id, it.hash))
            }
            // Members do not forward these.
            Sender::Jwt(_) => Credential::None,
        };
        Caller::new(credential, source)
    }
}
