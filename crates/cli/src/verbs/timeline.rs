//! The commands `events` and `resolve --at`.

use std::{mem, time::Duration};

use jiff::tz::TimeZone;
use quorate_client::{EventQuery, PointInTime};
use quorate_model::ServiceName;
use tokio::time::sleep;

use super::{Context, governance::warn_if_absent, watch::print_line};
use crate::{
    args::{EventsArgs, OutputFormat},
    failure::Failure,
    output::{self, PastInstancesView, TimelineView},
    signals::Signals,
};

/// The delay before `--follow` tries all members again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The staleness of a member from which `--follow` warns: longer than an election.
const STALENESS_MS_MAX: u64 = 10_000;

pub(super) async fn events(context: &Context, args: &EventsArgs) -> Result<(), Failure> {
    let client = &context.client;
    let query = args.query()?;
    if args.follow {
        let mut signals = Signals::install()?;
        return tokio::select! {
            end = Box::pin(follow(context, &query)) => end,
            () = signals.next() => Ok(()),
            () = output::stdout_closed() => Ok(()),
        };
    }
    let request = async {
        match args.plain_service() {
            // Scripts rely on these kinds, and on one event for each instance.
            Some(service) if context.output == OutputFormat::Json => client.events(service).await,
            _ => client.timeline(&query).await,
        }
    };
    let response = context.send(Box::pin(request)).await?;
    if let Some(service) = args.service.as_ref().filter(|_| response.value.events.is_empty()) {
        warn_if_absent(context, service, None).await;
    }
    context.print(&TimelineView::new(&response, &query, &TimeZone::system()))
}

pub(super) async fn resolve_at(context: &Context, service: &ServiceName, at: PointInTime) -> Result<(), Failure> {
    let response = context.send(context.client.resolve_at(service, at)).await?;
    if response.value.instances.is_empty() {
        warn_if_absent(context, service, None).await;
    }
    context.print(&PastInstancesView::new(&response, &TimeZone::system()))
}

/// Prints events until the reader closes stdout. After the first response, it waits for unreachable members.
async fn follow(context: &Context, query: &EventQuery) -> Result<(), Failure> {
    let mut follower = context.discovering_client()?.follow_timeline(query.clone());
    let zone = TimeZone::system();
    let mut response = context.send(follower.next()).await?;
    TimelineView::new(&response, query, &zone)
        .notes()
        .for_each(output::print_message);
    if let Some(service) = query.service.as_ref().filter(|_| response.value.events.is_empty()) {
        warn_if_absent(context, service, None).await;
    }
    let mut is_interrupted = false;
    loop {
        if response.header.staleness_ms.is_none_or(|ms| ms > STALENESS_MS_MAX) {
            warn_once(&mut is_interrupted, "the member has no contact with a leader");
        } else if mem::take(&mut is_interrupted) {
            output::print_message("receiving events again");
        }
        let view = TimelineView::new(&response, query, &zone);
        for row in view.rows() {
            if !print_line(context, row).await? {
                return Ok(());
            }
        }
        response = loop {
            match follower.next().await {
                Ok(response) => break response,
                Err(error) if error.is_retryable() => warn_once(&mut is_interrupted, &error.to_string()),
                Err(error) => return Err(context.failure(&error)),
            }
            sleep(RETRY_DELAY).await;
        };
    }
}

fn warn_once(is_interrupted: &mut bool, problem: &str) {
    if !mem::replace(is_interrupted, true) {
        output::print_message(format_args!("new events may be delayed: {problem}"));
    }
}
