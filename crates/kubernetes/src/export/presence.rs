//! The record with which Quorate waits for an export, as for a mirror, even while no process runs.

use std::time::Duration;

use quorate_client::{
    Client,
    model::{Filter, NamespaceName, ServicePattern, SessionId},
};
use tokio::time::{sleep, timeout};

use super::common_prefix;
use crate::args::ExportPattern;

/// The limit of a subscription.
const PATTERNS_MAX: usize = 64;

/// How long a withdrawal waits for Quorate.
const CONTACT_TIME: Duration = Duration::from_secs(10);

/// How long a withdrawal stays subscribed. Members read the records of each other once a second.
const SPREAD_TIME: Duration = Duration::from_secs(3);

/// The services whose writes wait for the export. Too many patterns become their common prefix.
pub(super) fn services(namespace: &NamespaceName, patterns: &[ExportPattern]) -> Vec<ServicePattern> {
    let pattern = |text: &str, is_prefix: bool| {
        let text = format!("{namespace}/{text}{}", if is_prefix { "*" } else { "" });
        text.parse::<ServicePattern>().expect("the flags have valid patterns")
    };
    if patterns.len() > PATTERNS_MAX {
        return vec![pattern(common_prefix(patterns), true)];
    }
    patterns.iter().map(|it| pattern(&it.text, it.is_prefix)).collect()
}

/// Tells Quorate that the exports in the namespace of the client are gone. Returns false if it was not reached.
pub(crate) async fn withdraw(client: Client, id: Option<SessionId>) -> bool {
    let no_instances = Filter {
        address: "export.invalid".parse().ok(),
        ..Filter::default()
    };
    let mut watcher = client.watch_namespace(no_instances).for_mirror(None, id).open();
    if !matches!(timeout(CONTACT_TIME, watcher.next()).await, Ok(Ok(_))) {
        return false;
    }
    let has_spread = tokio::select! {
        () = async { while watcher.next().await.is_ok() {} } => false,
        () = sleep(SPREAD_TIME) => true,
    };
    watcher.close().await;
    has_spread
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_has_the_patterns_or_beyond_the_limit_their_prefix() {
        let mut patterns: Vec<ExportPattern> = vec!["shop/db".parse().unwrap(), "shop/dns*".parse().unwrap()];
        for (len, expected) in [(2, "shop/db shop/dns*"), (65, "shop/d*")] {
            patterns.resize(len, "shop/db".parse().unwrap());
            let recorded = services(&"shop".parse().unwrap(), &patterns);
            let texts: Vec<_> = recorded.iter().map(ToString::to_string).collect();
            assert_eq!(texts.join(" "), expected);
        }
    }
}
