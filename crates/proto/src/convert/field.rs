//! Helpers for parsing fields. Errors contain the path of the field.

use std::collections::HashMap;

use quorate_model::{
    Address, Endpoint, Endpoints, InvalidValue, Locality, Metadata, MetadataKey, MetadataValue, NamespaceName, Tag,
    Tags, limits,
};

use crate::{convert::InvalidField, registry as pb};

/// Adds the name of a field to an error.
pub trait FieldContext<T> {
    /// Converts the error to an [`InvalidField`] with this name.
    fn field(self, name: &str) -> Result<T, InvalidField>;
}

impl<T> FieldContext<T> for Result<T, InvalidValue> {
    fn field(self, name: &str) -> Result<T, InvalidField> {
        self.map_err(|problem| InvalidField::new(name, problem))
    }
}

/// Parses an optional text. Empty means not specified.
pub(crate) fn optional<T>(name: &str, text: String) -> Result<Option<T>, InvalidField>
where
    T: TryFrom<String, Error = InvalidValue>,
{
    if text.is_empty() {
        return Ok(None);
    }
    T::try_from(text).map(Some).field(name)
}

/// Parses an optional host address in a request. Empty means not specified.
pub(crate) fn optional_address(name: &str, text: &str) -> Result<Option<Address>, InvalidField> {
    if text.is_empty() {
        return Ok(None);
    }
    Address::from_input(text).map(Some).field(name)
}

/// The text of an optional value, empty if it is absent.
pub(crate) fn optional_to_wire<T: ToString>(value: Option<&T>) -> String {
    value.map_or_default(T::to_string)
}

/// Parses a required text.
pub(crate) fn text<T>(name: &str, text: String) -> Result<T, InvalidField>
where
    T: TryFrom<String, Error = InvalidValue>,
{
    T::try_from(text).field(name)
}

/// Parses a namespace. Empty means the default one.
pub(crate) fn namespace(text: String) -> Result<NamespaceName, InvalidField> {
    Ok(optional("namespace", text)?.unwrap_or_default())
}

/// Parses an optional number. 0 means not specified.
pub(crate) fn nonzero<N, T>(name: &str, number: N) -> Result<Option<T>, InvalidField>
where
    N: PartialEq + Default,
    T: TryFrom<N, Error = InvalidValue>,
{
    if number == N::default() {
        return Ok(None);
    }
    T::try_from(number).map(Some).field(name)
}

pub(crate) fn endpoints(messages: Vec<pb::Endpoint>) -> Result<Endpoints, InvalidField> {
    // Only one more than the limit is parsed: that is enough to reject the list.
    let parsed: Result<Vec<Endpoint>, InvalidField> = messages
        .into_iter()
        .take(limits::ENDPOINTS_MAX + 1)
        .enumerate()
        .map(|(index, message)| endpoint(message).map_err(|error| error.within(&format!("endpoints[{index}]"))))
        .collect();
    Endpoints::try_from(parsed?).field("endpoints")
}

fn endpoint(message: pb::Endpoint) -> Result<Endpoint, InvalidField> {
    Ok(Endpoint {
        address: Address::from_input(&message.address).field("address")?,
        port: message.port.try_into().field("port")?,
        protocol: optional("protocol", message.protocol)?,
    })
}

pub(crate) fn endpoints_to_wire(endpoints: &Endpoints) -> Vec<pb::Endpoint> {
    let to_wire = |endpoint: &Endpoint| pb::Endpoint {
        address: endpoint.address.to_string(),
        port: endpoint.port.get().into(),
        protocol: optional_to_wire(endpoint.protocol.as_ref()),
    };
    endpoints.iter().map(to_wire).collect()
}

pub(crate) fn metadata(entries: HashMap<String, String>) -> Result<Metadata, InvalidField> {
    let mut parsed = Vec::with_capacity(entries.len());
    for (key, value) in entries {
        let key = MetadataKey::try_from(key).field("metadata")?;
        let value =
            MetadataValue::try_from(value).map_err(|problem| InvalidField::new(format!("metadata[{key}]"), problem))?;
        parsed.push((key, value));
    }
    Metadata::from_entries(parsed).field("metadata")
}

pub(crate) fn metadata_to_wire(metadata: &Metadata) -> HashMap<String, String> {
    metadata
        .iter()
        .map(|(key, value)| (key.to_string(), value.to_string()))
        .collect()
}

pub(crate) fn tags(texts: Vec<String>) -> Result<Tags, InvalidField> {
    let mut parsed = Vec::with_capacity(texts.len());
    for (index, text) in texts.into_iter().enumerate() {
        parsed.push(Tag::try_from(text).map_err(|problem| InvalidField::new(format!("tags[{index}]"), problem))?);
    }
    Tags::from_list(parsed).field("tags")
}

pub(crate) fn tags_to_wire(tags: &Tags) -> Vec<String> {
    tags.iter().map(ToString::to_string).collect()
}

pub(crate) fn locality(region: String, zone: String) -> Result<Locality, InvalidField> {
    Ok(Locality {
        region: optional("region", region)?,
        zone: optional("zone", zone)?,
    })
}
