//! Requests the status of all members in parallel.

use std::time::Duration;

use quorate_client::Reason;
use quorate_client::{ClusterResponse, Error, Status};
use quorate_model::MemberAddress;
use tokio::{task::JoinSet, time::Instant};

use crate::output::NoStatus;
use crate::{failure::Failure, output::MemberStatuses, verbs::Context};

/// The timeout of each request. A member that is down delays the command by this time.
const REQUEST_TIMEOUT_MAX: Duration = Duration::from_secs(1);

type Report = ClusterResponse<Status>;

/// At most one request to each address.
#[derive(Default)]
struct StatusRequests {
    requested: Vec<MemberAddress>,
    pending: JoinSet<(MemberAddress, Result<Report, NoStatus>)>,
}

/// Returns the status of the first endpoint that responds, and that of each member that responds. The requests are sent
/// to the endpoints of the command and to the client addresses of the members.
pub(in crate::verbs) async fn all_statuses(context: &Context) -> Result<(Report, MemberStatuses), Failure> {
    // These requests begin at once, so that the command waits only once for a first endpoint that is silent.
    let mut requests = StatusRequests::default();
    let started = Instant::now();
    requests.send(context, &context.endpoints);
    let first = context.status().await?;
    if started.elapsed() > 2 * REQUEST_TIMEOUT_MAX {
        // Their results are outdated: the cluster may have started in the meantime.
        requests = StatusRequests::default();
        requests.send(context, &context.endpoints);
    }
    let mut all = MemberStatuses::default();
    all.add(first.clone());
    while !all.is_complete() {
        let members = all.responses.iter().flat_map(|response| &response.value.members);
        requests.send(context, members.map(|member| &member.client_address));
        match requests.pending.join_next().await {
            Some(Ok((_, Ok(report)))) if report.header.cluster_id == first.header.cluster_id => all.add(report),
            Some(Ok((address, Ok(report)))) => {
                let cause = format!("{address} belongs to cluster {}", report.header.cluster_id);
                all.errors.push((address, NoStatus::wrong_address(cause)));
            }
            Some(Ok((address, Err(cause)))) => all.errors.push((address, cause)),
            // Only a panic ends a task otherwise.
            Some(Err(_)) => {}
            None => break,
        }
    }
    Ok((first, all))
}

fn cause(error: &Error, has_failed_handshake: bool) -> NoStatus {
    let summary = match error.reason() {
        Some(Reason::NotReady) => "starting",
        Some(Reason::TlsRequired) => "TLS error",
        _ if has_failed_handshake => "TLS error",
        _ if matches!(error, Error::WrongCluster { .. }) => "wrong address",
        _ => "no response",
    };
    // The error of the last attempt, without the summary before it.
    let problem = if let Error::Unavailable { message, .. } | Error::Deadline { message } = error {
        message.clone()
    } else {
        error.to_string()
    };
    NoStatus { summary, problem }
}

// === impl StatusRequests ===

impl StatusRequests {
    fn send<'a>(&mut self, context: &Context, addresses: impl IntoIterator<Item = &'a MemberAddress>) {
        for address in addresses {
            if self.requested.contains(address) {
                continue;
            }
            self.requested.push(address.clone());
            let builder = context.builder.clone().endpoints([address.clone()]).discover(false);
            let client = builder.deadline(context.timeout.min(REQUEST_TIMEOUT_MAX)).build();
            let address = address.clone();
            let report = async {
                let client = client.map_err(|error| cause(&error, false))?;
                let status = client.status().await;
                status.map_err(|error| cause(&error, client.has_failed_handshake()))
            };
            self.pending.spawn(async { (address, report.await) });
        }
    }
}
