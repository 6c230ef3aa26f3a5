//! Issuers of JWTs.

use quorate_model::{Binding, BindingParts, InvalidValue, Issuer, IssuerParts};

use super::{FieldContext as _, InvalidField};
use crate::cluster as pb;

/// Parses the field `issuer` of a message.
pub fn issuer(message: Option<pb::Issuer>) -> Result<Issuer, InvalidField> {
    let message = message.ok_or_else(|| InvalidField::missing("issuer", "issuer"))?;
    let bindings = message.bindings.into_iter().map(|it| BindingParts {
        when: it.when.into_iter().collect(),
        unless: it.unless.into_iter().collect(),
        roles: it.roles,
        rules: it.rules,
    });
    let bindings: Result<Vec<Binding>, InvalidValue> = bindings.map(TryInto::try_into).collect();
    let parts = IssuerParts {
        url: message.url,
        audience: message.audience,
        subject_claim: message.subject_claim,
        people: message.people,
        kubernetes: message.kubernetes,
        keys_url: message.keys_url,
        keys: message.keys,
        ca: message.ca,
        consul_login: message.consul_login,
        consul_login_seconds: message.consul_login_seconds,
        bindings: bindings.field("issuer.bindings")?,
    };
    Issuer::try_from(parts).field("issuer")
}

/// The message for an issuer.
pub fn issuer_to_wire(issuer: &Issuer) -> pb::Issuer {
    let parts = issuer.parts().clone();
    let bindings = parts.bindings.into_iter().map(BindingParts::from);
    let bindings = bindings.map(|it| pb::Binding {
        when: it.when.into_iter().collect(),
        unless: it.unless.into_iter().collect(),
        roles: it.roles,
        rules: it.rules,
    });
    pb::Issuer {
        url: parts.url,
        audience: parts.audience,
        subject_claim: parts.subject_claim,
        people: parts.people,
        kubernetes: parts.kubernetes,
        keys_url: parts.keys_url,
        keys: parts.keys,
        ca: parts.ca,
        consul_login: parts.consul_login,
        consul_login_seconds: parts.consul_login_seconds,
        bindings: bindings.collect(),
    }
}
