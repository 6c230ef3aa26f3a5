//! Flags of `watch`.

use std::{ffi::OsString, num::NonZeroU64, time::Duration};

use clap::Args;
use quorate_client::WatchPosition;
use quorate_model::{Epoch, Filter, NamePrefix, ServiceName, ZoneName};

use super::{duration, read::FilterArgs};
use crate::failure::Failure;

/// See [`ClientVerb::Watch`](super::ClientVerb::Watch).
#[derive(Debug, Args)]
pub(crate) struct WatchArgs {
    /// The service, which need not exist. Without a service or a prefix, all services of the namespace.
    pub(crate) service: Option<ServiceName>,
    /// Watch the services with this name prefix.
    #[arg(long, value_name = "P", conflicts_with = "service")]
    pub(crate) prefix: Option<NamePrefix>,
    /// Only instances in this zone.
    #[arg(long)]
    zone: Option<ZoneName>,
    #[command(flatten)]
    filter: FilterArgs,
    /// Resume from a state that was printed before, given by its epoch and revision. If the changes since then are no
    /// longer available, the watch starts with the complete state.
    #[arg(long, value_parser = position, value_name = "EPOCH:REV")]
    pub(crate) from: Option<WatchPosition>,
    /// Print the reported load of instances as well.
    #[arg(long)]
    pub(crate) loads: bool,
    /// Print progress markers as well, every few seconds.
    #[arg(long)]
    pub(crate) progress: bool,
    /// Exit after this many batches of changes.
    #[arg(long, value_name = "N")]
    pub(crate) count: Option<NonZeroU64>,
    /// Instead of printing, run this shell command with all instances as JSON on its input: at the start, and after
    /// each change.
    ///
    /// A change is acknowledged when the command has succeeded. A command that fails is repeated.
    /// It runs in `/bin/sh`, never concurrently. Its input is one line with `epoch`, `revision` and `instances`.
    #[arg(long, value_name = "COMMAND", conflicts_with_all = ["from", "loads", "progress", "count"])]
    pub(crate) exec: Option<OsString>,
    /// Kill the command of --exec after this time, and repeat it.
    #[arg(long, value_name = "TIME", value_parser = duration::parse, default_value = "30s", requires = "exec")]
    pub(crate) exec_timeout: Duration,
}

// === impl WatchArgs ===

impl WatchArgs {
    /// The filter that selects the instances.
    pub(crate) fn filter(&self) -> Result<Filter, Failure> {
        Ok(Filter {
            zone: self.zone.clone(),
            ..self.filter.filter()?
        })
    }
}

fn position(text: &str) -> Result<WatchPosition, String> {
    let example = "expected EPOCH:REVISION, such as 7:42";
    let (epoch, revision) = text
        .split_once(':')
        .ok_or_else(|| format!("the revision is missing; {example}"))?;
    let refused = |problem: quorate_model::InvalidValue| format!("{problem}; {example}");
    let epoch: Epoch = epoch.parse().map_err(refused)?;
    if epoch == Epoch::ZERO {
        return Err(format!("epoch 0 does not exist; {example}"));
    }
    let revision = revision.parse().map_err(refused)?;
    Ok(WatchPosition { epoch, revision })
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use quorate_model::{Include, Revision};

    use super::{
        super::{Cli, ClientVerb, Verb},
        *,
    };

    fn watch(line: &str) -> Option<WatchArgs> {
        let cli = Cli::try_parse_from(["quorate", "watch"].into_iter().chain(line.split_whitespace())).ok()?;
        let Verb::Client(ClientVerb::Watch(args)) = cli.verb else {
            panic!("not watch");
        };
        Some(*args)
    }

    #[test]
    fn watch_selects_a_service_a_prefix_or_the_namespace() {
        let args = watch("payments --zone eu-1 --all --count 2 --progress").unwrap();
        assert_eq!(args.service, Some("payments".parse().unwrap()));
        let filter = args.filter().unwrap();
        assert_eq!(
            (filter.zone, filter.include),
            (Some("eu-1".parse().unwrap()), Include::All)
        );
        assert_eq!((args.progress, args.count.map(NonZeroU64::get)), (true, Some(2)));
        assert_eq!(watch("--prefix pay").unwrap().prefix, Some("pay".parse().unwrap()));
        let all = watch("--loads").unwrap();
        assert_eq!((all.service, all.prefix, all.loads), (None, None, true));
        for line in ["payments --prefix pay", "payments --count 0"] {
            assert!(watch(line).is_none(), "{line}");
        }
    }

    #[test]
    fn watch_resumes_from_a_printed_position() {
        let position = WatchPosition {
            epoch: Epoch::new(7),
            revision: Revision::new(42),
        };
        assert_eq!(watch("payments --from 7:42").unwrap().from, Some(position));
        for from in ["42", "7:", ":42", "0:42", "7:42:1", "-7:42", ""] {
            assert!(watch(&format!("payments --from={from}")).is_none(), "{from}");
        }
    }
}
