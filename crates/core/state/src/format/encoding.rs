//! The bytes of commands and outcomes, in their envelopes.

use bytes::Bytes;
use quorate_model::{
    InvalidValue, Revision,
    envelope::{self, DecodeError, EncodeError, Kind},
};

use super::{
    AuthorV1, SCHEMA,
    access::SenderV1,
    command::CommandV1,
    mutation::{item_len, mutation_digest},
    outcome::OutcomeV1,
};
use crate::{Authorization, Command, CommandError, FanOut, Mutation, Outcome, access::Author};

/// Schema number of a command that follows the revision with which it was authorized, see [`crate::Access`].
const SCHEMA_AUTHORIZED: u8 = 2;

/// Schema number of a command that follows this revision, if there is one, and its sender.
const SCHEMA_WITH_SENDER: u8 = 3;

/// Schema number of a command that follows this revision, if there is one, and an author with an address.
const SCHEMA_WITH_AUTHOR: u8 = 4;

/// Schema number of a command that follows this revision, if there is one, its author, and its largest fan-out.
const SCHEMA_WITH_FAN_OUT: u8 = 5;

impl Command {
    /// Encodes the command for a log entry.
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        self.encode_authorized(Authorization::default())
    }

    /// Encodes the command of a caller, in the oldest schema that can contain its authorization.
    pub fn encode_authorized(&self, authorization: Authorization) -> Result<Bytes, EncodeError> {
        let command = CommandV1::from(self);
        let Authorization {
            rules,
            sender,
            address,
            fan_out_max,
        } = authorization;
        let author = |sender| AuthorV1::from(Author { sender, address });
        let sealed = match (rules.map(Revision::get), sender, fan_out_max) {
            (rules, sender, Some(FanOut(max))) => envelope::seal(
                Kind::Command,
                SCHEMA_WITH_FAN_OUT,
                &(rules, author(sender), max, command),
            ),
            (rules, sender, None) if address.is_some() => {
                envelope::seal(Kind::Command, SCHEMA_WITH_AUTHOR, &(rules, author(sender), command))
            }
            (None, None, None) => envelope::seal(Kind::Command, SCHEMA, &command),
            (Some(rules), None, None) => envelope::seal(Kind::Command, SCHEMA_AUTHORIZED, &(rules, command)),
            (rules, Some(sender), None) => envelope::seal(
                Kind::Command,
                SCHEMA_WITH_SENDER,
                &(rules, SenderV1::from(sender), command),
            ),
        };
        sealed.map(Bytes::from)
    }

    /// Decodes the bytes of a log entry.
    pub fn decode(bytes: &[u8]) -> Result<Self, CommandError> {
        Self::decode_authorized(bytes).map(|(command, _)| command)
    }

    /// Decodes the bytes of a log entry, with the authorization of its command.
    pub fn decode_authorized(bytes: &[u8]) -> Result<(Self, Authorization), CommandError> {
        let (command, authorization) = Self::decode_stored(bytes)?;
        Ok((Self::try_from(command)?.ensure_supported()?, authorization))
    }

    /// Whether [`Command::decode`] returns anything but [`CommandError::Unreadable`].
    pub fn is_readable(bytes: &[u8]) -> bool {
        let checked = Self::decode_stored(bytes).and_then(|(command, _)| {
            // The values of items can only be invalid, which is an outcome.
            if matches!(command, CommandV1::Batch { .. }) {
                return Ok(());
            }
            Self::try_from(command)?.ensure_supported().map(drop)
        });
        !matches!(checked, Err(CommandError::Unreadable(_)))
    }

    fn decode_stored(bytes: &[u8]) -> Result<(CommandV1, Authorization), CommandError> {
        let envelope = envelope::open(Kind::Command, bytes)?;
        let mut fan_out_max = None;
        let (rules, sender, address, command) = match envelope.schema() {
            SCHEMA => (None, None, None, envelope.decode::<CommandV1>()?),
            SCHEMA_AUTHORIZED => {
                let (rules, command) = envelope.decode::<(u64, CommandV1)>()?;
                (Some(rules), None, None, command)
            }
            SCHEMA_WITH_SENDER => {
                let (rules, sender, command) = envelope.decode::<(Option<u64>, SenderV1, CommandV1)>()?;
                (rules, Some(sender.try_into()?), None, command)
            }
            SCHEMA_WITH_AUTHOR => {
                let (rules, author, command) = envelope.decode::<(Option<u64>, AuthorV1, CommandV1)>()?;
                let Author { sender, address } = Author::try_from(author)?;
                (rules, sender, address, command)
            }
            SCHEMA_WITH_FAN_OUT => {
                let (rules, author, max, command) = envelope.decode::<(Option<u64>, AuthorV1, u32, CommandV1)>()?;
                let Author { sender, address } = Author::try_from(author)?;
                fan_out_max = Some(FanOut(max));
                (rules, sender, address, command)
            }
            _ => return Err(envelope.unknown_schema().into()),
        };
        let rules = rules.map(Revision::new);
        Ok((
            command,
            Authorization {
                rules,
                sender,
                address,
                fan_out_max,
            },
        ))
    }

    /// Rejects a command that sets a feature level which this version does not support. Applying it would make this
    /// member differ from the others.
    fn ensure_supported(self) -> Result<Self, CommandError> {
        if let Self::Bootstrap { level, .. } | Self::RaiseFeatureLevel { level, .. } = &self
            && !level.is_supported()
        {
            return Err(DecodeError::FeatureLevel(*level).into());
        }
        Ok(self)
    }
}

impl Outcome {
    /// Encodes the outcome for the member that forwarded the command.
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        envelope::seal(Kind::Outcome, SCHEMA, &OutcomeV1::from(self)).map(Bytes::from)
    }

    /// Decodes the outcome that the leader returned.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let envelope = envelope::open(Kind::Outcome, bytes)?;
        match envelope.schema() {
            SCHEMA => envelope
                .decode::<OutcomeV1>()?
                .try_into()
                .map_err(|error: InvalidValue| {
                    let problem = error.to_string();
                    DecodeError::Payload {
                        kind: Kind::Outcome,
                        schema: SCHEMA,
                        problem,
                    }
                }),
            _ => Err(envelope.unknown_schema()),
        }
    }
}

impl Mutation {
    /// Maximum size as an item of a batch, in bytes.
    pub fn encoded_len(&self) -> usize {
        item_len(self)
    }

    /// Hash that distinguishes a retry from another write with the same key. Ignores the timestamp, which is for
    /// display only.
    pub(crate) fn digest(&self) -> u64 {
        mutation_digest(self)
    }
}

impl Authorization {
    /// The bytes that the address and the fan-out add to an encoded command. Limits do not count them, so that a command
    /// which fits at one feature level fits at all levels, from any address.
    pub fn uncounted_len(&self) -> usize {
        let counted = Self {
            address: None,
            fan_out_max: None,
            ..self.clone()
        };
        let [with, without] =
            [self.clone(), counted].map(|it| Command::PassTime.encode_authorized(it).map_or(0, |it| it.len()));
        with.saturating_sub(without)
    }
}
