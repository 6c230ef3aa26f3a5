//! The expected results of the methods for issuers and sources.

use quorate_proto::cluster as cl;
use quorate_tests::certificates::JwtKey;

use super::{Effect, Row, row, shows};

pub(super) fn rows() -> Vec<Row> {
    let manage: &[_] = &["access-manage"];
    let name = || "company".to_owned();
    let issuer = cl::Issuer {
        url: "https://login.example.com".to_owned(),
        audience: "quorate".to_owned(),
        people: true,
        keys: vec![JwtKey::new("1").pem().to_owned()],
        bindings: vec![cl::Binding {
            rules: vec!["read a/b".to_owned()],
            ..cl::Binding::default()
        }],
        ..cl::Issuer::default()
    };
    let set = cl::SetIssuerRequest {
        name: name(),
        issuer: Some(issuer),
    };
    let block = cl::SetBlockedRequest {
        name: name(),
        subject: "a".to_owned(),
        blocked: true,
    };
    let claim = cl::SetSourceRequest {
        object: "issuer company".to_owned(),
        source: "platform".to_owned(),
    };
    let delete = cl::DeleteIssuerRequest { name: name() };
    let list = cl::ListSourcesRequest::default();
    vec![
        row("cluster.v1.Logins/SetIssuer", manage, ".......x", Effect::Writes, set),
        row("cluster.v1.Logins/ListProviders", &[], "xxxxxxxx", shows("company"), ()),
        row(
            "cluster.v1.Logins/ListIssuers",
            manage,
            ".......x",
            shows("company"),
            (),
        ),
        row(
            "cluster.v1.Logins/SetBlocked",
            manage,
            ".......x",
            Effect::Writes,
            block,
        ),
        row(
            "cluster.v1.Sources/SetSource",
            manage,
            ".......x",
            Effect::Writes,
            claim,
        ),
        row(
            "cluster.v1.Sources/ListSources",
            manage,
            ".......x",
            shows("company"),
            list,
        ),
        row(
            "cluster.v1.Logins/DeleteIssuer",
            manage,
            ".......x",
            Effect::Writes,
            delete,
        ),
    ]
}
