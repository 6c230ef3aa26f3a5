//! The log of a worker: each change of its state once, and details at a limited rate.

use std::{fmt::Display, rc::Rc, time::Duration};

use quorate_model::NamespaceName;
use tokio::time::Instant;

use crate::{Error, ErrorKind, Options};

/// The lines about single instances and services in each period.
const DETAILS_MAX: usize = 10;
const DETAILS_PERIOD: Duration = Duration::from_secs(60);

/// The most important fact about a worker.
#[derive(Debug, Clone, Copy)]
pub(super) enum State<'a> {
    /// A full comparison has withheld this number of removals.
    Stopped(usize),
    SourceFailed(&'a Error),
    TargetFailed(&'a Error),
    /// The source has not proved to be current for some time.
    Stale,
    /// The source is current, and the target does not have its changes yet.
    Behind,
    Current,
}

pub(super) struct Report {
    options: Rc<Options>,
    namespace: NamespaceName,
    /// Identifies the last state. The texts of errors vary between attempts, and are no part of it.
    logged: (&'static str, Option<ErrorKind>),
    has_been_current: bool,
    period_start: Instant,
    details: usize,
}

impl Report {
    pub(super) fn new(options: Rc<Options>, namespace: NamespaceName) -> Self {
        Self {
            options,
            namespace,
            logged: ("behind", None),
            has_been_current: false,
            period_start: Instant::now(),
            details: 0,
        }
    }

    /// `count_copies` is only called for a message.
    pub(super) fn set_state(&mut self, state: State<'_>, skipped: usize, count_copies: impl FnOnce() -> usize) {
        let id = match state {
            State::Stopped(_) => ("stopped", None),
            State::SourceFailed(error) => ("source", Some(error.kind)),
            State::TargetFailed(error) => ("target", Some(error.kind)),
            State::Stale => ("stale", None),
            // After any other state, this one is a step of the recovery.
            State::Behind if self.logged.0 != "current" => return,
            State::Behind => ("behind", None),
            State::Current => ("current", None),
        };
        if std::mem::replace(&mut self.logged, id) == id {
            return;
        }
        match state {
            State::Stopped(count) => self.log(format_args!(
                "error: the comparison has stopped, because it would remove most copies ({count}); they are kept, and \
                 all copies become suspect. Check the address of the source and the rules of its token. If the \
                 instances are really gone, restart with --allow-removal"
            )),
            State::SourceFailed(error) | State::TargetFailed(error) => self.log(format_args!("{error}; retrying")),
            State::Stale => self.log("the source is slow, unreachable or without a quorum; keeping the copies"),
            State::Behind => self.log("the writes to the target are behind the source"),
            State::Current if self.has_been_current => self.log("the copies are current again"),
            State::Current => {
                self.has_been_current = true;
                let name = &self.options.origin.name;
                let count = count_copies();
                let namespace = &self.namespace;
                let (copies, are) = if count == 1 { ("copy", "is") } else { ("copies", "are") };
                let line = format!("mirror {name}: {count} {copies} in {namespace} {are} current");
                (self.options.print)(&match skipped {
                    0 => line,
                    _ => format!("{line}; skipped instances: {skipped}"),
                });
            }
        }
    }

    pub(super) fn detail(&mut self, text: impl Display) {
        if self.period_start.elapsed() >= DETAILS_PERIOD {
            self.period_start = Instant::now();
            self.details = 0;
        }
        if self.details < DETAILS_MAX {
            self.details += 1;
            self.log(text);
        }
    }

    fn log(&self, text: impl Display) {
        let line = format!("mirror {} in {}: {text}", self.options.origin.name, self.namespace);
        (self.options.log)(&line.replace('\n', " "));
    }
}
