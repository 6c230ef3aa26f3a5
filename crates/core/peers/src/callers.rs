//! Requests between members for the lookups and the uses of tokens that each member has recorded.

use std::{fmt, net::IpAddr, str::FromStr, sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use futures::future::BoxFuture;
use quorate_consensus::peer_network::{ChannelPurpose, IdentifiedChannel, MESSAGE_LEN_MAX, Malformed, describe};
use quorate_model::{
    IssuerName, MemberId, NamespaceName, PageRequest, ReadableServices, ServiceKey, ServiceName, ServicePattern,
    TokenId, Version, WatchScope,
};
use quorate_proto::peer::{
    self as pb, callers_client::CallersClient, list_callers_response::Record, report_tokens_response::Use,
};
use tonic::{Request, Response, Status};

use crate::PeerClient;

/// Selects callers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallerQuery {
    /// The namespace of the services.
    pub namespace: NamespaceName,
    /// The service; all services if absent. With a version, only callers that accept no other version.
    pub service: Option<(ServiceName, Option<Version>)>,
    /// The page, by [`CallerRecord::position`].
    pub page: PageRequest<u64>,
}

/// A page of the records of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallerRecords {
    /// The records, ordered by position.
    pub records: Vec<CallerRecord>,
    /// Whether the member has records after these.
    pub has_more: bool,
    /// The time for which the records are complete.
    pub observation: Observation,
}

/// The lookups of one caller, from one address, over one API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallerRecord {
    /// The position in pages. All members give the same caller the same position.
    pub position: u64,
    /// The services that the caller looks up.
    pub scope: WatchScope,
    /// The description of its token; empty without a description.
    pub token: String,
    /// Its client id; empty without an id, and if `token` names the caller.
    pub client: String,
    /// The name of the API.
    pub api: String,
    /// Its version filter; empty without a filter, and `?` if the filter was not recorded.
    pub version: String,
    /// Its address, if that is known.
    pub address: Option<IpAddr>,
    /// The number of its lookups.
    pub lookups: u64,
    /// The time since its last lookup; none while it is watching.
    pub idle: Option<Duration>,
}

/// The time for which the records of a member are complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Observation {
    /// Its length.
    pub duration: Duration,
    /// Whether it begins with a dropped record, and not with the start of the member.
    pub has_dropped: bool,
}

/// What a member knows about tokens, apart from the state. Times are wall-clock milliseconds since the Unix epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TokenReport {
    /// The last known use of each token that has one.
    pub last_used_ms: Vec<(TokenId, u64)>,
    /// When the member started.
    pub started_at_ms: u64,
    /// Whether the member accepts an administrator token.
    pub has_admin_token: bool,
}

/// Lists the callers that this member has recorded. Implemented by the application.
pub trait CallerHandler: Send + Sync + 'static {
    /// Returns a page of the records that concern `operable` services; none if the member is shutting down.
    fn caller_records(
        &self,
        query: CallerQuery,
        operable: ReadableServices,
    ) -> BoxFuture<'static, Option<CallerRecords>>;

    /// Returns what this member knows about tokens.
    fn token_report(&self) -> TokenReport;

    /// Fetches the keys of these issuers, as far as that is allowed now.
    fn refresh_keys(&self, issuers: Vec<IssuerName>) -> BoxFuture<'static, ()>;
}

// === impl CallerQuery ===

impl CallerQuery {
    /// The service, if the query names one.
    pub fn service_key(&self) -> Option<ServiceKey> {
        self.service.as_ref().map(|(service, _)| ServiceKey {
            namespace: self.namespace.clone(),
            service: service.clone(),
        })
    }
}

// === impl PeerClient ===

impl PeerClient {
    /// Requests a page of the records of `member` that concern `operable` services. The caller limits the time.
    #[boxed]
    pub async fn caller_records(
        self,
        member: MemberId,
        query: &CallerQuery,
        operable: &ReadableServices,
    ) -> Option<CallerRecords> {
        let mut client = self.callers_client(member)?;
        let response = client.list(query_to_wire(query, operable)).await;
        let records = response.and_then(|response| Ok(records_from_wire(response.into_inner(), query)?));
        if let Err(status) = &records {
            let problem = describe(status);
            tracing::debug!(member = member.get(), problem, "a member did not list its callers");
        }
        records.ok()
    }

    /// Requests what `member` knows about tokens; none if it fails, as version 0.4.0 does. The caller limits the time.
    #[boxed]
    pub async fn token_report(self, member: MemberId) -> Option<TokenReport> {
        let mut client = self.callers_client(member)?;
        let report = client
            .report_tokens(pb::ReportTokensRequest {})
            .await
            .ok()?
            .into_inner();
        let uses = report
            .uses
            .iter()
            .map(|it| (TokenId::from_random(it.token_id), it.at_ms));
        Some(TokenReport {
            last_used_ms: uses.collect(),
            started_at_ms: report.started_at_ms,
            has_admin_token: report.has_admin_token,
        })
    }

    /// Asks the leader to fetch the keys of these issuers, and waits for that. The caller limits the time.
    #[boxed]
    pub async fn refresh_keys(self, leader: MemberId, issuers: Vec<IssuerName>) -> Option<()> {
        let issuers = issuers.into_iter().map(String::from).collect();
        let mut client = self.callers_client(leader)?;
        let response = client.refresh_keys(pb::RefreshKeysRequest { issuers }).await;
        response.ok().map(drop)
    }

    fn callers_client(&self, member: MemberId) -> Option<CallersClient<IdentifiedChannel>> {
        let channel = self.channel(member, ChannelPurpose::Requests).ok()?;
        Some(CallersClient::new(channel).max_decoding_message_size(MESSAGE_LEN_MAX))
    }
}

// === The gRPC service ===

/// The gRPC service `Callers`.
pub(crate) struct CallersService(pub(crate) Arc<dyn CallerHandler>);

#[tonic::async_trait]
impl pb::callers_server::Callers for CallersService {
    async fn list(
        &self,
        request: Request<pb::ListCallersRequest>,
    ) -> Result<Response<pb::ListCallersResponse>, Status> {
        let (query, operable) = query_from_wire(&request.into_inner())?;
        let records = self.0.caller_records(query, operable).await;
        let records = records.ok_or_else(|| Status::unavailable("the member is shutting down"))?;
        Ok(Response::new(records_to_wire(records)))
    }

    async fn refresh_keys(
        &self,
        request: Request<pb::RefreshKeysRequest>,
    ) -> Result<Response<pb::RefreshKeysResponse>, Status> {
        let issuers: Result<_, _> = request.get_ref().issuers.iter().map(|name| parse(name)).collect();
        self.0.refresh_keys(issuers?).await;
        Ok(Response::new(pb::RefreshKeysResponse {}))
    }

    async fn report_tokens(
        &self,
        _request: Request<pb::ReportTokensRequest>,
    ) -> Result<Response<pb::ReportTokensResponse>, Status> {
        let report = self.0.token_report();
        let uses = report.last_used_ms.into_iter().map(|(id, at_ms)| Use {
            token_id: id.get(),
            at_ms,
        });
        Ok(Response::new(pb::ReportTokensResponse {
            uses: uses.collect(),
            started_at_ms: report.started_at_ms,
            has_admin_token: report.has_admin_token,
        }))
    }
}

// === Messages ===

fn parse<T: FromStr<Err: fmt::Display>>(text: &str) -> Result<T, Malformed> {
    text.parse().map_err(|error: T::Err| Malformed::new(&error.to_string()))
}

fn optional<T: FromStr<Err: fmt::Display>>(text: &str) -> Result<Option<T>, Malformed> {
    (!text.is_empty()).then(|| parse(text)).transpose()
}

fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn query_to_wire(query: &CallerQuery, operable: &ReadableServices) -> pb::ListCallersRequest {
    let (service, version) = query.service.clone().unzip();
    pb::ListCallersRequest {
        namespace: query.namespace.to_string(),
        service: service.map_or_default(String::from),
        version: version.flatten().map_or_default(|it| it.to_string()),
        operable: match operable {
            ReadableServices::All => vec![ServicePattern::all().to_string()],
            ReadableServices::Matching(patterns) => patterns.iter().map(ToString::to_string).collect(),
        },
        page_size: u32::try_from(query.page.size).unwrap_or(u32::MAX),
        after: query.page.after,
    }
}

fn query_from_wire(message: &pb::ListCallersRequest) -> Result<(CallerQuery, ReadableServices), Malformed> {
    let version = optional(&message.version)?;
    let query = CallerQuery {
        namespace: parse(&message.namespace)?,
        service: optional(&message.service)?.map(|service| (service, version)),
        page: PageRequest::new(usize::try_from(message.page_size).unwrap_or(usize::MAX), message.after),
    };
    let patterns: Result<Vec<_>, _> = message.operable.iter().map(|pattern| parse(pattern)).collect();
    Ok((query, ReadableServices::matching(patterns?)))
}

fn records_to_wire(page: CallerRecords) -> pb::ListCallersResponse {
    let records = page.records.into_iter().map(|record| {
        let (service, prefix) = match record.scope {
            WatchScope::Service(key) => (key.service.into(), String::new()),
            WatchScope::Prefix(_, prefix) => (String::new(), prefix.to_string()),
            WatchScope::Namespace(_) => (String::new(), String::new()),
        };
        Record {
            position: record.position,
            service,
            prefix,
            token: record.token,
            client_id: record.client,
            api: record.api,
            version: record.version,
            address: record.address.map_or_default(|it| it.to_string()),
            lookups: record.lookups,
            idle_ms: record.idle.map(ms),
        }
    });
    pb::ListCallersResponse {
        records: records.collect(),
        has_more: page.has_more,
        observed_ms: ms(page.observation.duration),
        dropped: page.observation.has_dropped,
    }
}

fn records_from_wire(message: pb::ListCallersResponse, query: &CallerQuery) -> Result<CallerRecords, Malformed> {
    if message.records.len() > query.page.size {
        return Err(Malformed::new("more callers than requested"));
    }
    let records = message.records.into_iter().map(|record| {
        let namespace = query.namespace.clone();
        Ok(CallerRecord {
            position: record.position,
            scope: match (optional(&record.service)?, optional(&record.prefix)?) {
                (Some(service), _) => WatchScope::Service(ServiceKey { namespace, service }),
                (None, Some(prefix)) => WatchScope::Prefix(namespace, prefix),
                (None, None) => WatchScope::Namespace(namespace),
            },
            token: record.token,
            client: record.client_id,
            api: record.api,
            version: record.version,
            address: optional(&record.address)?,
            lookups: record.lookups,
            idle: record.idle_ms.map(Duration::from_millis),
        })
    });
    Ok(CallerRecords {
        records: records.collect::<Result<_, Malformed>>()?,
        has_more: message.has_more,
        observation: Observation {
            duration: Duration::from_millis(message.observed_ms),
            has_dropped: message.dropped,
        },
    })
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, option, prelude::*};
    use prost::Message as _;
    use quorate_fuzz::Fuzz;

    use super::*;

    #[test]
    fn query_from_wire_rejects_damaged_messages() {
        let service = option::of(("[a-z]{1,9}", option::of("[1-9]\\.[0-9]")));
        let patterns = vec("(\\*|[a-z]{1,3})/[a-z]{0,3}\\*", 0..4);
        let query = (service, patterns, 0..2_000_usize, any::<Option<u64>>());
        let query = query.prop_map(|(service, patterns, size, after)| {
            let query = CallerQuery {
                namespace: NamespaceName::default(),
                service: service.map(|(name, version)| (name.parse().unwrap(), version.map(|it| it.parse().unwrap()))),
                page: PageRequest::new(size, after),
            };
            let patterns = patterns.iter().map(|pattern| pattern.parse().unwrap());
            (query, ReadableServices::matching(patterns))
        });
        let encode = |(query, operable): (CallerQuery, _)| query_to_wire(&query, &operable).encode_to_vec();
        let decode = |bytes: &[u8]| query_from_wire(&pb::ListCallersRequest::decode(bytes).ok()?).ok();
        Fuzz::new("callers::query_from_wire", query.prop_map(encode)).round_trips(decode, encode);
    }

    #[test]
    fn records_from_wire_rejects_damaged_messages_and_long_pages() {
        let query = CallerQuery {
            namespace: NamespaceName::default(),
            service: None,
            page: PageRequest::new(3, None),
        };
        let record = ("[a-z]{0,2}", "[a-z]{0,2}", any::<(u64, Option<u64>, IpAddr)>());
        let record = record.prop_map(|(service, text, (position, idle_ms, address))| Record {
            position,
            prefix: if service.is_empty() {
                text.clone()
            } else {
                String::new()
            },
            service,
            token: text,
            address: address.to_string(),
            idle_ms,
            ..Record::default()
        });
        let page = |records| pb::ListCallersResponse {
            records,
            has_more: true,
            observed_ms: 7,
            dropped: true,
        };
        assert!(records_from_wire(page(vec![Record::default(); 4]), &query).is_err());
        let valid = vec(record, 0..=3).prop_map(move |records| page(records).encode_to_vec());
        Fuzz::new("callers::records_from_wire", valid).round_trips(
            |bytes| records_from_wire(pb::ListCallersResponse::decode(bytes).ok()?, &query).ok(),
            |records| records_to_wire(records).encode_to_vec(),
        );
    }
}
