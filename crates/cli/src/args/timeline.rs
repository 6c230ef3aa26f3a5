//! Flags of `events`, and points in time.

use std::num::NonZeroU64;

use clap::{Args, builder::NonEmptyStringValueParser, value_parser};
use jiff::{Timestamp, tz::TimeZone};
use quorate_client::EventQuery;
use quorate_model::{Revision, ServiceName, time_text};

use crate::failure::Failure;

/// The most events in one output. They are all in memory, with about 1 KiB each.
const LIMIT_MAX: u32 = 1_000_000;

/// The default limit with `--since`, whose oldest events matter most.
const SINCE_LIMIT: u32 = 100_000;

/// See [`ClientVerb::Events`](super::ClientVerb::Events).
#[derive(Debug, Args)]
pub(crate) struct EventsArgs {
    /// The service, which need not exist any more. By default, the whole namespace and the members.
    pub(crate) service: Option<ServiceName>,
    /// List the events of all namespaces.
    #[arg(long, short = 'A', conflicts_with = "service")]
    all_namespaces: bool,
    /// Only events from this time on: an age such as `10m`, a local time such as `03:12`, a date, or RFC 3339.
    #[arg(long, value_name = "TIME", value_parser = time)]
    since: Option<u64>,
    /// Only events up to this time.
    #[arg(long, value_name = "TIME", value_parser = end_time)]
    until: Option<u64>,
    /// Only events of these categories, such as `deployment,key,leader`, or actions, such as `left`; may be repeated.
    #[arg(long = "kind", value_name = "KIND", value_delimiter = ',')]
    kinds: Vec<String>,
    /// Only events of instances and members that have or had this address.
    #[arg(long, value_name = "HOST[:PORT]", value_parser = NonEmptyStringValueParser::new())]
    address: Option<String>,
    /// List each event of this revision.
    #[arg(long, value_name = "REV")]
    revision: Option<NonZeroU64>,
    /// List each event of large revisions too, in place of one line.
    #[arg(long)]
    expand: bool,
    /// The maximum number of past events. By default, the newest 1,000, with --since 100,000, or all of --revision.
    ///
    /// JSON has `truncated` if there may be more.
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=i64::from(LIMIT_MAX)))]
    limit: Option<u32>,
    /// Keep printing new events, each on one line.
    ///
    /// Continues at another member after a failure. In JSON, missing events appear as a line with the `kind` `gap`.
    #[arg(long, short, conflicts_with_all = ["until", "revision"])]
    pub(crate) follow: bool,
}

impl EventsArgs {
    /// The query that selects the events.
    pub(crate) fn query(&self) -> Result<EventQuery, Failure> {
        if let Some((since, until)) = self.since.zip(self.until).filter(|(since, until)| since > until) {
            let [since, until] = [since, until].map(|ms| time_text::format(ms, &TimeZone::system()));
            return Err(Failure::Usage(format!(
                "--since {since} is after --until {until}; a time without a date is never in the future"
            )));
        }
        let mut query = EventQuery::default();
        query.service.clone_from(&self.service);
        query.all_namespaces = self.all_namespaces;
        query.since_ms = self.since;
        query.until_ms = self.until;
        query.kinds.clone_from(&self.kinds);
        query.address.clone_from(&self.address);
        query.revision = self.revision.map(|revision| Revision::new(revision.get()));
        query.grouped = !self.expand && self.revision.is_none();
        let default = self.revision.and(Some(LIMIT_MAX)).or(self.since.and(Some(SINCE_LIMIT)));
        if let Some(limit) = self.limit.or(default) {
            query.limit = limit as usize;
        }
        Ok(query)
    }

    /// The service, if there is no flag.
    pub(crate) fn plain_service(&self) -> Option<&ServiceName> {
        let has_flag = self.since.is_some()
            || self.until.is_some()
            || !self.kinds.is_empty()
            || self.address.is_some()
            || self.revision.is_some()
            || self.limit.is_some()
            || self.expand
            || self.follow;
        self.service.as_ref().filter(|_| !has_flag)
    }
}

/// Parses a time in the zone of this machine, to milliseconds since the Unix epoch.
pub(super) fn time(text: &str) -> Result<u64, String> {
    parse_time(text, false)
}

fn end_time(text: &str) -> Result<u64, String> {
    parse_time(text, true)
}

fn parse_time(text: &str, is_end: bool) -> Result<u64, String> {
    let now_ms = u64::try_from(Timestamp::now().as_millisecond()).unwrap_or(0);
    let parse = if is_end { time_text::parse_end } else { time_text::parse };
    parse(text, now_ms, &TimeZone::system()).map_err(|error| error.problem().to_owned())
}

#[cfg(test)]
mod tests {
    use clap::{Parser as _, error::ErrorKind};

    use super::*;
    use crate::args::{Cli, ClientVerb, Verb};

    fn parse(line: &str) -> Result<Cli, clap::Error> {
        Cli::try_parse_from(["quorate"].into_iter().chain(line.split_whitespace()))
    }

    fn events(flags: &str) -> EventsArgs {
        let Verb::Client(ClientVerb::Events(args)) = parse(&format!("events {flags}")).unwrap().verb else {
            panic!("another command");
        };
        *args
    }

    #[test]
    fn flags_of_events_become_a_query() {
        let query = events("-A --since 2025-10-09T08:53:20Z --kind key,left --kind lock")
            .query()
            .unwrap();
        assert_eq!((query.since_ms, query.limit), (Some(1_760_000_000_000), 100_000));
        assert_eq!(query.kinds, ["key", "left", "lock"]);
        assert!(query.all_namespaces && query.grouped);
        let query = events("--revision 7").query().unwrap();
        assert_eq!(
            (query.revision, query.grouped, query.limit),
            (Some(Revision::new(7)), false, 1_000_000)
        );
    }

    #[test]
    fn any_flag_prevents_the_fallback_for_old_members() {
        assert!(events("web").plain_service().is_some());
        for flag in "--since=1m --until=1m --kind=key --address=a --revision=1 --limit=1 --expand -f".split(' ') {
            assert_eq!(events(&format!("web {flag}")).plain_service(), None, "{flag}");
        }
    }

    #[test]
    fn reversed_period_and_age_without_a_unit_are_rejected() {
        let error = events("--since 1m --until 2h").query().unwrap_err().to_string();
        assert!(error.contains("is after --until"), "{error}");
        assert!(time("10").unwrap_err().contains("add a unit"));
    }

    #[test]
    fn resolve_at_rejects_the_flags_that_it_cannot_honour() {
        let flags = "--region=r --explain --tag=t --meta=k --address=a --port=1 --protocol=p --origin=local \
                     --health=passing --availability=enabled --all --consistency=stale --zone=z --version=1";
        for at in ["--at 10m", "--at-revision 7"] {
            parse(&format!("resolve web {at}")).unwrap();
            for flag in flags.split(' ') {
                let error = parse(&format!("resolve web {at} {flag}")).unwrap_err();
                assert_eq!(error.kind(), ErrorKind::ArgumentConflict, "{error}");
            }
        }
    }
}
