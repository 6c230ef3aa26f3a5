//! The replicated state machine: a [`Command`] in, an [`Outcome`] and [`Event`]s out.
//!
//! [`State`] is a plain struct. It has no clock, no random numbers, no IO, no threads and no log, and it iterates over
//! collections in a defined order only. Members that apply the same entries therefore have the same state, which
//! [`State::hash`] verifies.
//!
//! # Invariants
//!
//! - Apply is total: a command that cannot be performed results in [`Outcome::Rejected`], never in an error or a panic.
//!   The only error is an entry that this version cannot decode. The node that reads it must stop.
//! - A command that changes nothing has no event and changes no revision.
//! - A clone costs O(1) and never changes. Readers use it as their view.
//! - A requested availability (draining, disabled) lasts until the next request or deregistration. Neither a repeated
//!   registration nor a restart with the same owner and address makes an instance available again. From feature level 5
//!   on, the registration of another host with the same id does.
//! - A drain, disable or override of an operator never lowers the available instances of a service below its minimum,
//!   unless it is forced.
//! - A write with a request key takes effect once. While its outcome is retained, a retry gets that outcome without any
//!   other validation. Afterwards, a retry is rejected.
//! - Check results of members count only for the current set of probers and the current generation of the instance.
//!   They have an event only if they change the health.
//! - A key has at most one holder. It gets the next one only after a release, or after the lease of the last one lapsed.
//!   The locks of sessions of the Consul API are advisory: a deletion of the key or the end of the session frees them too.
//! - Only a write of its origin, or the expiry of its lease, changes a copy. Copies never count towards guards.
//! - Everything that depends on time uses the log time, which never decreases.

mod access;
mod apply;
mod atomic;
mod catalog;
mod changes;
mod check_deadlines;
mod command;
mod consul;
mod created;
mod effective_states;
mod event;
mod failed_probes;
mod format;
mod governance;
mod guard_counts;
mod guards;
mod keys;
mod largest_holder;
mod leases;
mod logins;
mod member_ids;
mod mutation;
mod origins;
mod outcome;
mod overrides;
mod position;
mod probers;
mod query_write;
mod quotas;
mod rejection;
mod retained_drains;
mod schedule;
mod service_changes;
mod spelling;
mod state;
mod teams;
mod token_shares;
mod traffic;

pub mod applied_entry;
pub mod causes;
pub mod snapshot;

pub use access::{Access, Authorization, Sender};
pub use atomic::{AtomicBatch, Condition, InstanceSet, LeaseGrant, Operation};
pub use catalog::Service;
pub use changes::KeyChanges;
pub use check_deadlines::{is_timer, lease_revision};
pub use command::{CheckReport, Command, CommandError, CommandProperties, EndLeases, RecordedUse, Requirement};
pub use consul::{
    ConsulCommand, ConsulEntry, ConsulSession, Content, Dependency, KeyVerb, SessionCounts, SessionGrant, Verb,
    VerbFailure, VerbOutcome, Verbs,
};
pub use effective_states::EffectiveStates;
pub use event::Event;
pub use format::AuthorV1;
pub use governance::{Exemption, Shortfall};
pub use guard_counts::GuardCounts;
pub use guards::{Guard, RaisedGuard};
pub use keys::{KeyCounts, KeyRejection, KeyStore, KeyWrite, PastVersion, RollbackPreview, TransactionOutcome};
pub use leases::{Grantor, LapseState, LeaseRecord, StrictLease};
pub use logins::{Block, Issuers, LoginCommand, LoginToken, Logins, StoredIssuer};
pub use mutation::Mutation;
pub use origins::{CopyWrite, CopyWriter, OriginCopies};
pub use outcome::{Effect, ItemOutcome, LeasesEnded, MutationOutcome, Outcome, RegistrationChange};
pub use position::{Cluster, EntryPosition};
pub use probers::Probers;
pub use query_write::QueryWrite;
pub use quorate_model::{InstancePatch, StateHash, Takeover};
pub use quotas::{
    PatternIndex, QUOTAS_MAX, Quota, QuotaLimits, QuotaOutcome, QuotaRejection, Resource, Usage, part_matches,
};
pub use rejection::{FanOut, Limit, Rejection};
pub use service_changes::ServiceChange;
pub use spelling::matching as in_any_case;
pub use state::{NamedUsage, Queries, State};
#[doc(hidden)]
pub use teams::Teams;
pub use token_shares::{Counted, TokenUsage};
