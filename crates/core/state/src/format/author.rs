//! Stored format of the author of a log entry.

use std::net::IpAddr;

use quorate_model::InvalidValue;
use serde::{Deserialize, Serialize};

use super::SenderV1;
use crate::{Sender, access::Author};

/// Stored format of an [`Author`], in commands and in the entries of consensus.
#[derive(Debug, Serialize, Deserialize)]
pub struct AuthorV1 {
    sender: Option<SenderV1>,
    address: AddressV1,
}

#[derive(Debug, Serialize, Deserialize)]
enum AddressV1 {
    Unknown,
    V4([u8; 4]),
    V6([u8; 16]),
}

impl From<Author> for AuthorV1 {
    fn from(author: Author) -> Self {
        Self {
            sender: author.sender.map(SenderV1::from),
            address: match author.address {
                None => AddressV1::Unknown,
                Some(IpAddr::V4(address)) => AddressV1::V4(address.octets()),
                Some(IpAddr::V6(address)) => AddressV1::V6(address.octets()),
            },
        }
    }
}

impl TryFrom<AuthorV1> for Author {
    type Error = InvalidValue;

    fn try_from(author: AuthorV1) -> Result<Self, InvalidValue> {
        Ok(Self {
            sender: author.sender.map(Sender::try_from).transpose()?,
            address: match author.address {
                AddressV1::Unknown => None,
                AddressV1::V4(octets) => Some(octets.into()),
                AddressV1::V6(octets) => Some(octets.into()),
            },
        })
    }
}
