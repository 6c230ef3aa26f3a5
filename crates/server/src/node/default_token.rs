//! Reports on the token of clients that send none, from a setting such as `dns_token_file`.
//!
//! These clients only see a refusal when it expires, and most of them cannot show a reason.

use std::{path::Path, sync::Arc, time::Duration};

use quorate_gateway::{Gateway, TokenFileStatus};
use quorate_registry::{Registry, Tasks};

use super::NodeError;
use crate::token_file;

/// From this time before its expiry on, a token is logged: the same as for certificates.
const EXPIRY_WARNING: Duration = Duration::from_hours(14 * 24);

/// The interval at which the same warning is repeated.
const LOG_INTERVAL: Duration = Duration::from_secs(3_600);

/// The gateway for a port whose clients have the token in the file `path` unless they send their own.
pub(super) fn gateway(
    gateway: &Gateway,
    registry: &Registry,
    (setting, path): (&'static str, Option<&Path>),
    tasks: &Tasks,
) -> Result<Gateway, NodeError> {
    let reported = gateway.clone();
    let registry = registry.clone();
    // The latest warning, and its time.
    let mut logged: Option<(Option<String>, Duration)> = None;
    let observe = move |token: Option<&Arc<str>>, file_problem: Option<String>| {
        let validity = token.map(|token| registry.token_validity(token));
        let token_problem = validity.clone().and_then(Result::err);
        // A member that is catching up may not know the token yet.
        if token_problem.is_some() && !*registry.readiness().borrow() {
            return;
        }
        let problem = token_problem.or(file_problem);
        let expires_in = validity.and_then(Result::ok).flatten();
        let is_invalid = problem.is_some();
        reported.report_token_file(setting, TokenFileStatus { is_invalid, expires_in });
        if !is_invalid && expires_in.is_none_or(|left| left >= EXPIRY_WARNING) {
            logged = None;
            return;
        }
        let now = registry.clock().now();
        if (logged.as_ref()).is_some_and(|(old, at)| *old == problem && now.saturating_sub(*at) < LOG_INTERVAL) {
            return;
        }
        if let Some(problem) = &problem {
            tracing::warn!(
                setting,
                problem,
                "the file has no valid token for clients without one: replace it"
            );
        } else {
            let expires_in_s = expires_in.unwrap_or_default().as_secs();
            tracing::warn!(
                setting,
                expires_in_s,
                "the token for clients without one expires soon: replace it"
            );
        }
        logged = Some((problem, now));
    };
    Ok(gateway.with_default_token(token_file::start_observed(setting, path, tasks, observe)?))
}
