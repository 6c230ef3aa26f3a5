//! Requests about issuers of JWTs, and about the sources of objects.

use quorate_model::{Issuer, IssuerName, ObjectName, SourceName, Subject};
use quorate_proto::{
    cluster::{self as pb, logins_client::LoginsClient, sources_client::SourcesClient},
    convert,
};

use super::Client;
use crate::{Changed, ClusterResponse, Error, IssuerState, LoginProvider, ObjectSource, rpc::RequestKind};

impl Client {
    /// Lists the OpenID Connect providers at which people log in. Needs no token.
    pub async fn list_providers(&self) -> Result<ClusterResponse<Vec<LoginProvider>>, Error> {
        let send = |channel, request| async move { LoginsClient::new(channel).list_providers(request).await };
        self.rpc
            .call(RequestKind::Read, pb::ListProvidersRequest {}, send)
            .await
    }

    /// Lists the issuers by name.
    pub async fn list_issuers(&self) -> Result<ClusterResponse<Vec<IssuerState>>, Error> {
        let send = |channel, request| async move { LoginsClient::new(channel).list_issuers(request).await };
        self.rpc
            .call(RequestKind::Lookup, pb::ListIssuersRequest {}, send)
            .await
    }

    /// Creates or replaces an issuer. The roles that it names must exist.
    pub async fn set_issuer(&self, name: &IssuerName, issuer: &Issuer) -> Result<ClusterResponse<Changed>, Error> {
        let request = pb::SetIssuerRequest {
            name: name.to_string(),
            issuer: Some(convert::issuer_to_wire(issuer)),
        };
        let send = |channel, request| async move { LoginsClient::new(channel).set_issuer(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }

    /// Deletes an issuer. Succeeds if it does not exist.
    pub async fn delete_issuer(&self, name: &IssuerName) -> Result<ClusterResponse<Changed>, Error> {
        let request = pb::DeleteIssuerRequest { name: name.to_string() };
        let send = |channel, request| async move { LoginsClient::new(channel).delete_issuer(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }

    /// Blocks a subject of an issuer, or admits it again.
    pub async fn set_blocked(
        &self,
        issuer: &IssuerName,
        subject: &Subject,
        blocked: bool,
    ) -> Result<ClusterResponse<Changed>, Error> {
        let request = pb::SetBlockedRequest {
            name: issuer.to_string(),
            subject: subject.to_string(),
            blocked,
        };
        let send = |channel, request| async move { LoginsClient::new(channel).set_blocked(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }

    /// Lists the objects that have a source, and all services with settings, as far as this client may change them.
    pub async fn list_sources(&self) -> Result<ClusterResponse<Vec<ObjectSource>>, Error> {
        let request = |_consistency, page_token| pb::ListSourcesRequest { page_token };
        let send = |channel, request| async move { SourcesClient::new(channel).list_sources(request).await };
        self.read_pages(request, send).await
    }

    /// Records the source of an object that exists.
    pub async fn set_source(
        &self,
        object: &ObjectName,
        source: &SourceName,
    ) -> Result<ClusterResponse<Changed>, Error> {
        let request = pb::SetSourceRequest {
            object: object.to_string(),
            source: source.to_string(),
        };
        let send = |channel, request| async move { SourcesClient::new(channel).set_source(request).await };
        self.rpc.call(RequestKind::Write, request, send).await
    }
}
