//! Distributed traces: the spans of a request, and the context that connects those of several processes.
//!
//! A write has three spans: the request at the member that received it, the forward to the leader if that is another
//! member, and the commit at the leader. The context has the [W3C format]. Spans cost nothing unless the process exports
//! them.
//!
//! [W3C format]: https://www.w3.org/TR/trace-context/

use std::{fmt, str::FromStr};

use http::HeaderMap;
use opentelemetry::{
    Context,
    trace::{SpanContext, SpanId, TraceContextExt as _, TraceFlags, TraceId, TraceState},
};
use tracing::{Span, field, trace_span};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

/// The target of all spans. The subscriber exports those with this target.
pub const TARGET: &str = "quorate_trace";

/// The header with the context.
pub const HEADER: &str = "traceparent";

/// Identifies a span of a trace for other processes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TraceContext(SpanContext);

/// A text is not a trace context.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InvalidContext;

/// The span of a request for `method`. It continues the trace of the client, if the request belongs to one.
pub fn request_span(headers: &HeaderMap, method: &str) -> Span {
    let span = trace_span!(
        target: TARGET,
        "request",
        otel.name = method,
        otel.kind = "server",
        otel.status_code = field::Empty,
        quorate.reason = field::Empty,
    );
    if !span.is_disabled()
        && let Some(parent) = headers.get(HEADER).and_then(|value| value.to_str().ok()?.parse().ok())
    {
        set_parent(&span, &parent);
    }
    span
}

/// Records the reason why the request of a span failed.
pub fn record_failure(span: &Span, reason: &str) {
    span.record("otel.status_code", "ERROR");
    span.record("quorate.reason", reason);
}

fn set_parent(span: &Span, TraceContext(parent): &TraceContext) {
    // Fails only without a subscriber for traces.
    let _ignored = span.set_parent(Context::new().with_remote_span_context(parent.clone()));
}

// === impl TraceContext ===

impl TraceContext {
    /// The context of the current span, if it is exported.
    pub fn current() -> Option<Self> {
        Self::of(&Span::current())
    }

    /// The context of a span, if it is exported.
    pub fn of(span: &Span) -> Option<Self> {
        let context = span.context().span().span_context().clone();
        (context.is_valid() && context.is_sampled()).then_some(Self(context))
    }

    /// A span for the time that a command takes on its way to the leader and back.
    pub fn forward_span(&self) -> Span {
        let span = trace_span!(target: TARGET, "forward", otel.kind = "client");
        set_parent(&span, self);
        span
    }

    /// A span for the time from the proposal of a command at the leader to its outcome.
    pub fn commit_span(&self) -> Span {
        let span = trace_span!(target: TARGET, "commit");
        set_parent(&span, self);
        span
    }
}

impl fmt::Display for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(context) = self;
        let flags = context.trace_flags().to_u8();
        write!(f, "00-{}-{}-{flags:02x}", context.trace_id(), context.span_id())
    }
}

impl FromStr for TraceContext {
    type Err = InvalidContext;

    /// Accepts later versions as well, which may have more parts at the end.
    fn from_str(text: &str) -> Result<Self, InvalidContext> {
        let parts: Vec<&str> = text.trim().splitn(5, '-').collect();
        let [version, trace, span, flags, ..] = parts[..] else {
            return Err(InvalidContext);
        };
        let has_lengths = (version.len(), trace.len(), span.len(), flags.len()) == (2, 32, 16, 2);
        let is_last = version != "00" || parts.len() == 4;
        if !has_lengths || !is_last || version == "ff" {
            return Err(InvalidContext);
        }
        let invalid = |_| InvalidContext;
        let context = SpanContext::new(
            TraceId::from_hex(trace).map_err(invalid)?,
            SpanId::from_hex(span).map_err(invalid)?,
            TraceFlags::new(u8::from_str_radix(flags, 16).map_err(invalid)?),
            true,
            TraceState::NONE,
        );
        if context.is_valid() {
            Ok(Self(context))
        } else {
            Err(InvalidContext)
        }
    }
}

impl fmt::Display for InvalidContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not a W3C trace context")
    }
}

impl std::error::Error for InvalidContext {}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_fuzz::Fuzz;

    use super::*;

    const CONTEXT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn context_round_trips_as_text() {
        let context: TraceContext = CONTEXT.parse().unwrap();
        assert_eq!(context.to_string(), CONTEXT);
        let later: TraceContext = CONTEXT.replacen("00", "01", 1).parse().unwrap();
        assert_eq!(later, context);
    }

    #[test]
    fn invalid_contexts_are_rejected() {
        let zero_trace = CONTEXT.replace("4bf92f3577b34da6a3ce929d0e0e4736", &"0".repeat(32));
        for text in [
            "",
            "00",
            &zero_trace,
            &CONTEXT.replacen("00", "ff", 1),
            &format!("{CONTEXT}-more"),
            &CONTEXT.replace('4', "x"),
        ] {
            assert_eq!(text.parse::<TraceContext>(), Err(InvalidContext), "{text}");
        }
    }

    #[test]
    fn fuzzed_contexts_do_not_panic() {
        let valid = Just(CONTEXT.as_bytes().to_vec());
        Fuzz::new("TraceContext", valid).decodes(|bytes| {
            let text = std::str::from_utf8(bytes);
            text.is_ok_and(|text| text.parse::<TraceContext>().is_ok())
        });
    }
}
