//! Write batches.

use quorate_model::{InvalidValue, Precondition, RequestKey};

use crate::{
    convert::{InvalidField, field::FieldContext as _},
    registry::{
        self as pb,
        write_batch_request::{Item, item},
    },
    request::{Conditional as _, Deregister, Register, ReportCheck, SetAvailability, Update, key},
};

/// The largest batch: about a fiftieth of the writes that a busy member handles per second.
pub const BATCH_ITEMS_MAX: usize = 1_000;

/// A write of an instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Write {
    /// See `Registry.Register`.
    Register(Box<Register>),
    /// See `Registry.Update`.
    Update(Box<Update>),
    /// See `Registry.Deregister`.
    Deregister(Deregister),
    /// See `Registry.SetAvailability`.
    SetAvailability(SetAvailability),
    /// See `Registry.ReportCheck`.
    ReportCheck(ReportCheck),
}

/// See `Registry.WriteBatch`. A client sends valid writes. A server may receive invalid items, each of which fails
/// separately.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteBatch<W = Write> {
    /// 1 to [`BATCH_ITEMS_MAX`] items.
    pub items: Vec<W>,
    /// The request key that deduplicates the items, if any.
    pub key: Option<RequestKey>,
}

/// An atomic batch, see `Registry.WriteBatch`. One invalid item makes it invalid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AtomicWrites {
    /// 1 to [`BATCH_ITEMS_MAX`] items, each with the condition on its instance.
    pub items: Vec<(Write, Option<Precondition>)>,
    /// The request key that deduplicates the batch, if any.
    pub key: Option<RequestKey>,
}

// === impl WriteBatch ===

impl TryFrom<pb::WriteBatchRequest> for WriteBatch<Result<Write, InvalidField>> {
    type Error = InvalidField;

    fn try_from(message: pb::WriteBatchRequest) -> Result<Self, InvalidField> {
        check_count(message.items.len())?;
        Ok(Self {
            key: message.key.map(key::from_wire).transpose()?,
            items: message.items.into_iter().map(Write::try_from).collect(),
        })
    }
}

impl From<WriteBatch> for pb::WriteBatchRequest {
    fn from(request: WriteBatch) -> Self {
        Self {
            items: request.items.into_iter().map(Item::from).collect(),
            key: request.key.map(key::to_wire),
            atomic: false,
        }
    }
}

fn check_count(count: usize) -> Result<(), InvalidField> {
    if (1..=BATCH_ITEMS_MAX).contains(&count) {
        return Ok(());
    }
    let problem = format!("{count} items are not in the range 1–{BATCH_ITEMS_MAX}");
    Err(InvalidValue::new("batch", problem)).field("items")
}

// === impl AtomicWrites ===

impl TryFrom<pb::WriteBatchRequest> for AtomicWrites {
    type Error = InvalidField;

    fn try_from(message: pb::WriteBatchRequest) -> Result<Self, InvalidField> {
        check_count(message.items.len())?;
        let parse = |mut item: Item| {
            let condition = item.take_condition()?;
            Ok((Write::try_from(item)?, condition))
        };
        let items =
            message.items.into_iter().enumerate().map(|(index, item)| {
                parse(item).map_err(|error: InvalidField| error.within(&format!("items[{index}]")))
            });
        Ok(Self {
            key: message.key.map(key::from_wire).transpose()?,
            items: items.collect::<Result<_, _>>()?,
        })
    }
}

impl From<AtomicWrites> for pb::WriteBatchRequest {
    fn from(request: AtomicWrites) -> Self {
        let item = |(write, condition): (Write, _)| Item::from(write).with_condition(condition);
        Self {
            items: request.items.into_iter().map(item).collect(),
            key: request.key.map(key::to_wire),
            atomic: true,
        }
    }
}

// === impl Write ===

impl TryFrom<Item> for Write {
    type Error = InvalidField;

    fn try_from(message: Item) -> Result<Self, InvalidField> {
        match message.write {
            Some(item::Write::Register(message)) => Ok(Self::Register(Box::new(message.try_into()?))),
            Some(item::Write::Update(message)) => Ok(Self::Update(Box::new(message.try_into()?))),
            Some(item::Write::Deregister(message)) => Ok(Self::Deregister(message.try_into()?)),
            Some(item::Write::SetAvailability(message)) => Ok(Self::SetAvailability(message.try_into()?)),
            Some(item::Write::ReportCheck(message)) => Ok(Self::ReportCheck(message.try_into()?)),
            // The kind of a newer API version is decoded as no kind.
            None => Err(InvalidField::missing("write", "a kind that this version supports")),
        }
    }
}

impl From<Write> for Item {
    fn from(write: Write) -> Self {
        let write = match write {
            Write::Register(request) => item::Write::Register((*request).into()),
            Write::Update(request) => item::Write::Update((*request).into()),
            Write::Deregister(request) => item::Write::Deregister(request.into()),
            Write::SetAvailability(request) => item::Write::SetAvailability(request.into()),
            Write::ReportCheck(request) => item::Write::ReportCheck(request.into()),
        };
        Self { write: Some(write) }
    }
}
