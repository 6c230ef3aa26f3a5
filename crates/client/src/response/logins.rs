//! Responses about issuers of JWTs, and about the sources of objects.

use quorate_model::{Issuer, IssuerName, ObjectName, SourceName};
use quorate_proto::{
    cluster as pb,
    convert::{self, FieldContext as _, InvalidField},
};

use super::{ClusterResponse, ResponsePage, parse::parse_list};

/// An OpenID Connect provider at which people log in.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LoginProvider {
    /// The name of its issuer.
    pub name: IssuerName,
    /// Its URL.
    pub url: String,
    /// The client id of the cluster.
    pub client_id: String,
    /// Its certificate authorities in PEM; empty for those of the system.
    pub ca: String,
}

/// An issuer with its state.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct IssuerState {
    /// Its name.
    pub name: IssuerName,
    /// Its definition.
    pub issuer: Issuer,
    /// The number of its keys that the cluster has.
    pub key_count: u32,
    /// Why the last fetch of its keys has failed; empty if it has not.
    pub problem: String,
    /// Its blocked subjects, in lower case.
    pub blocked: Vec<String>,
}

/// An object with the source that has created it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ObjectSource {
    /// The object.
    pub object: ObjectName,
    /// Its source, if it has one.
    pub source: Option<SourceName>,
}

/// The result of a change of an issuer, a blocked subject or a source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Changed {
    /// False if the cluster already had the requested state.
    pub changed: bool,
}

macro_rules! changed {
    ($($message:ident),*) => {$(
        impl TryFrom<pb::$message> for ClusterResponse<Changed> {
            type Error = InvalidField;

            fn try_from(message: pb::$message) -> Result<Self, InvalidField> {
                let changed = message.changed;
                Self::new(message.header, Changed { changed })
            }
        }
    )*};
}

changed!(
    SetIssuerResponse,
    DeleteIssuerResponse,
    SetBlockedResponse,
    SetSourceResponse
);

impl TryFrom<pb::Provider> for LoginProvider {
    type Error = InvalidField;

    fn try_from(message: pb::Provider) -> Result<Self, InvalidField> {
        Ok(Self {
            name: message.name.parse().field("name")?,
            url: message.url,
            client_id: message.client_id,
            ca: message.ca,
        })
    }
}

impl TryFrom<pb::ListProvidersResponse> for ClusterResponse<Vec<LoginProvider>> {
    type Error = InvalidField;

    fn try_from(message: pb::ListProvidersResponse) -> Result<Self, InvalidField> {
        Self::new(message.header, parse_list("providers", message.providers)?)
    }
}

impl TryFrom<pb::IssuerState> for IssuerState {
    type Error = InvalidField;

    fn try_from(message: pb::IssuerState) -> Result<Self, InvalidField> {
        Ok(Self {
            name: message.name.parse().field("name")?,
            issuer: convert::issuer(message.issuer)?,
            key_count: message.key_count,
            problem: message.problem,
            blocked: message.blocked,
        })
    }
}

impl TryFrom<pb::ListIssuersResponse> for ClusterResponse<Vec<IssuerState>> {
    type Error = InvalidField;

    fn try_from(message: pb::ListIssuersResponse) -> Result<Self, InvalidField> {
        Self::new(message.header, parse_list("issuers", message.issuers)?)
    }
}

impl TryFrom<pb::ObjectSource> for ObjectSource {
    type Error = InvalidField;

    fn try_from(message: pb::ObjectSource) -> Result<Self, InvalidField> {
        let source = (!message.source.is_empty()).then(|| message.source.parse());
        Ok(Self {
            object: message.object.parse().field("object")?,
            source: source.transpose().field("source")?,
        })
    }
}

impl TryFrom<pb::ListSourcesResponse> for ClusterResponse<ResponsePage<Vec<ObjectSource>>> {
    type Error = InvalidField;

    fn try_from(message: pb::ListSourcesResponse) -> Result<Self, InvalidField> {
        let items = parse_list("objects", message.objects)?;
        let next_page_token = message.next_page_token;
        Self::new(message.header, ResponsePage { items, next_page_token })
    }
}
