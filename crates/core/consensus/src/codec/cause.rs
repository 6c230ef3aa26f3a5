//! Encoding of causes, in the log and in messages.

use bytes::Bytes;
use quorate_state::{
    AuthorV1,
    applied_entry::{Author, ExchangeCause, LeaderCause},
};
use quorate_storage::CodecError;

use super::{decode, encode};
use crate::causes::Cause;

/// Append only: the position of a cause is its number on disk.
const LEADER_CAUSES: [LeaderCause; 12] = [
    LeaderCause::Start,
    LeaderCause::Silent,
    LeaderCause::ProcessEnded,
    LeaderCause::Transfer,
    LeaderCause::Shutdown,
    LeaderCause::Leaving,
    LeaderCause::NoMajority,
    LeaderCause::NoNewConnections,
    LeaderCause::CommitStalled,
    LeaderCause::PacketLoss,
    LeaderCause::FewerVoters,
    LeaderCause::LowDisk,
];

/// The numbers on disk, which leave room for more causes of leaders.
const EXCHANGE_CAUSES: [(usize, ExchangeCause); 3] = [
    (128, ExchangeCause::Silent),
    (129, ExchangeCause::Spread),
    (130, ExchangeCause::LowDisk),
];

/// Returns no bytes if there is no cause.
pub(crate) fn encode_cause(cause: Option<Cause>) -> Bytes {
    let Some(Cause {
        leader,
        exchange,
        author,
    }) = cause
    else {
        return Bytes::new();
    };
    let number = LEADER_CAUSES.iter().position(|it| Some(*it) == leader);
    let exchange = EXCHANGE_CAUSES.iter().find(|(_, it)| Some(*it) == exchange);
    let number = number.or(exchange.map(|(number, _)| *number));
    encode(&(number, AuthorV1::from(author))).expect("a cause is far below the limit of an entry")
}

/// Decodes the result of [`encode_cause`].
pub(crate) fn decode_cause(bytes: &[u8]) -> Result<Option<Cause>, CodecError> {
    if bytes.is_empty() {
        return Ok(None);
    }
    let (number, author): (Option<usize>, AuthorV1) = decode(bytes)?;
    let exchange = EXCHANGE_CAUSES.iter().find(|(it, _)| Some(*it) == number);
    Ok(Some(Cause {
        // No rule depends on a cause, so one of a newer version is no error.
        leader: number.and_then(|number| LEADER_CAUSES.get(number).copied()),
        exchange: exchange.map(|(_, cause)| *cause),
        author: Author::try_from(author).map_err(CodecError::new)?,
    }))
}
