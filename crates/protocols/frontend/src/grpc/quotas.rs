//! The service for usage and quotas.

use quorate_gateway::Call;
use quorate_model::{Consistency, keys::KeyPattern};
use quorate_proto::{
    cluster::{self as pb, quotas_server},
    convert::{FieldContext as _, InvalidField},
    registry::ResponseHeader,
    status::Reason,
};
use quorate_registry::{ReadableQuota, ReadableUsage, UsageReport, WithHeader};
use quorate_state::{Quota, QuotaLimits, Usage};
use tonic::{Request, Response, Status};

use super::{
    admission::{accept, accept_call},
    error::status,
    response,
};

const TOP_DEFAULT: u32 = 10;

/// With the longest names, a response stays below the 4 MiB that gRPC clients accept by default.
const TOP_MAX: u32 = 1_000;

/// Above any valid pattern. The error for an invalid pattern quotes it.
const PATTERN_LEN_MAX: usize = 1_024;

/// Implements the service.
#[derive(Debug, Clone)]
pub(super) struct QuotasService;

#[tonic::async_trait]
impl quotas_server::Quotas for QuotasService {
    async fn get_usage(&self, request: Request<pb::GetUsageRequest>) -> Result<Response<pb::GetUsageResponse>, Status> {
        let (call, message) = accept_call(request);
        let pattern = parse_pattern(if message.pattern.is_empty() {
            "*/*"
        } else {
            &message.pattern
        })?;
        let top = if message.top == 0 {
            TOP_DEFAULT
        } else {
            message.top.min(TOP_MAX)
        };
        read(&call, move |header, view| {
            report(header, view.report(&pattern, top as usize))
        })
        .await
    }

    async fn list_quotas(
        &self,
        request: Request<pb::ListQuotasRequest>,
    ) -> Result<Response<pb::ListQuotasResponse>, Status> {
        let (call, _) = accept_call(request);
        read(&call, |header, view| pb::ListQuotasResponse {
            header: Some(header),
            quotas: view.quotas().map(|it| quota(&it)).collect(),
        })
        .await
    }

    async fn set_quota(&self, request: Request<pb::SetQuotaRequest>) -> Result<Response<pb::SetQuotaResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let pattern = parse_pattern(&message.pattern)?;
        let limits = QuotaLimits {
            instances: message.max_instances,
            keys: message.max_keys,
            bytes: message.max_bytes,
        };
        if limits.is_empty() {
            let problem = "the quota has no limit: set max_instances, max_keys or max_bytes, or clear the quota";
            return Err(Reason::InvalidArgument.status(problem));
        }
        let call = registry.quotas().set_quota(pattern.clone(), limits, time_left);
        let WithHeader { header, value } = call.await.map_err(status)?;
        let usage = value.usage;
        Ok(Response::new(pb::SetQuotaResponse {
            header: Some(response::header(header)),
            changed: value.changed,
            quota: Some(quota(&ReadableQuota {
                pattern,
                quota: Quota { limits, usage },
                keys_hidden: false,
            })),
        }))
    }

    async fn clear_quota(
        &self,
        request: Request<pb::ClearQuotaRequest>,
    ) -> Result<Response<pb::ClearQuotaResponse>, Status> {
        let (registry, message, time_left) = accept(request);
        let call = registry
            .quotas()
            .set_quota(parse_pattern(&message.pattern)?, QuotaLimits::default(), time_left);
        let WithHeader { header, value } = call.await.map_err(status)?;
        Ok(Response::new(pb::ClearQuotaResponse {
            header: Some(response::header(header)),
            changed: value.changed,
        }))
    }
}

/// Computes a response from the current state, on a worker thread.
async fn read<T: Send + 'static>(
    call: &Call,
    respond: impl FnOnce(ResponseHeader, &ReadableUsage) -> T + Send + 'static,
) -> Result<Response<T>, Status> {
    let view = call
        .registry()
        .quotas()
        .usage(Consistency::Linearizable, call.time_left());
    let WithHeader { header, value } = view.await.map_err(status)?;
    let worker = call.worker().await?;
    let message = worker.run(move || respond(response::header(header), &value)).await?;
    Ok(Response::new(message))
}

fn parse_pattern(text: &str) -> Result<KeyPattern, InvalidField> {
    let start: String = text.chars().take(PATTERN_LEN_MAX).collect();
    start.parse::<KeyPattern>().field("pattern")
}

fn report(header: ResponseHeader, report: UsageReport) -> pb::GetUsageResponse {
    let limits = report.limits.into_iter().map(|(name, used, limit)| pb::LimitUsage {
        name: name.to_owned(),
        used,
        limit,
    });
    let tokens = report.tokens.into_iter().map(|count| pb::TokenUsage {
        token_id: count.token.map_or_default(|id| id.to_string()),
        name: count.counted.name().to_owned(),
        used: count.used,
        limit: count.limit,
    });
    pb::GetUsageResponse {
        header: Some(header),
        limits: limits.collect(),
        total: Some(usage(report.total)),
        namespaces: report.namespaces.into_iter().map(named).collect(),
        services: report.services.into_iter().map(named).collect(),
        prefixes: report.prefixes.into_iter().map(named).collect(),
        quotas: report.quotas.iter().map(quota).collect(),
        tokens: tokens.collect(),
        truncated: report.is_truncated,
    }
}

fn quota(readable: &ReadableQuota) -> pb::Quota {
    let limits = readable.quota.limits;
    pb::Quota {
        pattern: readable.pattern.to_string(),
        max_instances: limits.instances,
        max_keys: limits.keys,
        max_bytes: limits.bytes,
        usage: Some(usage(readable.quota.usage)),
        keys_hidden: readable.keys_hidden,
    }
}

fn named((name, used): (String, Usage)) -> pb::NamedUsage {
    pb::NamedUsage {
        name,
        usage: Some(usage(used)),
    }
}

fn usage(Usage { instances, keys, bytes }: Usage) -> pb::Usage {
    pb::Usage { instances, keys, bytes }
}
