//! Reserved ids for nodes that have not started yet, and retired ids that must not be assigned again.
//!
//! The state machine stores a join nonce for each id. The nonce of a reserved id is derived from the peer address of
//! the node. When the node joins, it is replaced by the nonce of the node. The id of a removed member gets a nonce that
//! no node uses.

use quorate_model::{JoinNonce, MemberAddress, MemberId};
use xxhash_rust::xxh3::xxh3_128;

/// The nonce of the id that is reserved for the node at `peer_address`. It is part of the replicated state, so all
/// versions must compute the same value.
pub(super) fn reservation_nonce(peer_address: &MemberAddress) -> JoinNonce {
    JoinNonce::new(xxh3_128(format!("reserved for {peer_address}").as_bytes()))
}

/// The nonce of the id of a removed member.
pub(super) fn retired_nonce(id: MemberId) -> JoinNonce {
    JoinNonce::new(xxh3_128(format!("retired {id}").as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nonces_do_not_change_between_versions() {
        let address = "127.0.0.1:7401".parse().unwrap();
        let nonces = [reservation_nonce(&address), retired_nonce(MemberId::FIRST)].map(|nonce| nonce.to_string());
        let golden = ["6e8d0b8eeea7f45a0cdc8f5e71075b7a", "9e229e96baffe5f7ab2078cf102820fd"];
        assert_eq!(nonces, golden);
    }
}
