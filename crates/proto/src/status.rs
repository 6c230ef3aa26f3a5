//! The error table: all reasons why a request can fail, and how clients should react.
//!
//! A failed gRPC call carries its reason in the trailer `quorate-reason`, because gRPC codes are ambiguous.
//! `retry-after-ms` contains the recommended delay before a retry. `docs/reference/errors.md` is generated from the table.

use std::{fmt, time::Duration};

use tonic::{Code, Status, metadata::MetadataMap};

#[cfg(test)]
mod tests;

/// The trailer with the word of the [`Reason`].
pub const REASON_KEY: &str = "quorate-reason";

/// The trailer with the delay before a retry, in milliseconds.
pub const RETRY_AFTER_KEY: &str = "retry-after-ms";

/// The maximum length of a message. It is sent as a percent-encoded header, and headers are limited to about 16 KiB.
pub const MESSAGE_LEN_MAX: usize = 1 << 10;

/// The refusal of a change that would leave too few available instances. It is no [`Reason`], because programs match
/// that enum exhaustively. [`Reason::of`] returns a reason that is never retried.
pub const BELOW_MINIMUM: Row = Row {
    word: "BELOW_MINIMUM",
    code: Code::FailedPrecondition,
    http: 409,
    retry: Retry::Never,
    retry_after_ms: None,
    meaning: "The drain, disable or override would leave too few available instances, and had no effect: wait, or force it.",
};

/// Whether a failed request may be retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Retry {
    /// A retry would fail again until the cause is fixed.
    Never,
    /// The request had no effect and may be retried on any member.
    AnyMember,
    /// The request may have had an effect. Retry it only with the same request key.
    SameKeyOnly,
}

/// The table row of a [`Reason`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Row {
    /// The word for it in the API. It never changes.
    pub word: &'static str,
    /// The gRPC code.
    pub code: Code,
    /// The HTTP status code.
    pub http: u16,
    /// Whether a retry is possible.
    pub retry: Retry,
    /// The default delay before a retry, in milliseconds.
    pub retry_after_ms: Option<u32>,
    /// A description for the documentation.
    pub meaning: &'static str,
}

/// Declares [`Reason`] together with its table, so that every reason has a row.
macro_rules! table {
    ($($reason:ident $word:literal $code:ident $http:literal $retry:ident $after:expr, $meaning:literal;)*) => {
        /// Why a request failed.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Reason {
            $(#[doc = $meaning] $reason,)*
        }

        impl Reason {
            /// All reasons, in the order of the table.
            pub const ALL: &'static [Self] = &[$(Self::$reason,)*];

            /// The table row of the reason.
            pub const fn row(self) -> Row {
                match self {
                    $(Self::$reason => Row {
                        word: $word,
                        code: Code::$code,
                        http: $http,
                        retry: Retry::$retry,
                        retry_after_ms: $after,
                        meaning: $meaning,
                    },)*
                }
            }
        }
    };
}

table! {
    InvalidArgument "INVALID_ARGUMENT" InvalidArgument 400 Never None,
        "A field of the request is invalid; the message names the field and the allowed values.";
    NotFound "NOT_FOUND" NotFound 404 Never None,
        "The instance or the key does not exist, or the history no longer has the version.";
    AlreadyExists "ALREADY_EXISTS" AlreadyExists 409 Never None,
        "Another owner holds the instance id, which a takeover replaces; or another lease has the lock on the key.";
    StaleGeneration "STALE_GENERATION" FailedPrecondition 412 Never None,
        "The generation of the request is outdated, or its condition does not hold; the request had no effect.";
    LeaseNotFound "LEASE_NOT_FOUND" NotFound 404 Never None,
        "The lease does not exist or has ended; the request had no effect.";
    LeaseLapsed "LEASE_LAPSED" FailedPrecondition 412 Never None,
        "The lease of the registration has lapsed: renew it first.";
    SequenceTooOld "SEQUENCE_TOO_OLD" FailedPrecondition 412 Never None,
        "The outcome of a write with this sequence is no longer retained; read the instance to find out its state.";
    KeyReused "KEY_REUSED" FailedPrecondition 409 Never None,
        "The sequence of the request key was used for another write; the request had no effect.";
    EpochMismatch "EPOCH_MISMATCH" FailedPrecondition 412 Never None,
        "The epoch of the request is not that of the cluster, so revisions cannot be compared.";
    RevisionAhead "REVISION_AHEAD" FailedPrecondition 412 Never None,
        "The cluster has not reached the requested revision.";
    LimitExceeded "LIMIT_EXCEEDED" ResourceExhausted 422 Never None,
        "The catalog or the keys would exceed a limit; the message names it.";
    RequestTooLarge "REQUEST_TOO_LARGE" ResourceExhausted 413 Never None,
        "The message exceeds the size limit.";
    ReadOnly "READ_ONLY" ResourceExhausted 507 AnyMember Some(5_000),
        "No majority of the voters has disk space: the cluster rejects writes that add data, and accepts those that remove data.";
    Overloaded "OVERLOADED" ResourceExhausted 429 AnyMember Some(100),
        "The member is overloaded and did not start to process the request.";
    NoLeader "NO_LEADER" Unavailable 503 AnyMember Some(100),
        "The member has no leader or cannot reach it; the request had no effect.";
    NoQuorum "NO_QUORUM" Unavailable 503 AnyMember Some(250),
        "No majority of the voters confirmed the leader; the request had no effect.";
    NotReady "NOT_READY" Unavailable 503 AnyMember Some(250),
        "The member is not ready, or accepts no writes at the moment; the message contains the reason.";
    Stopping "STOPPING" Unavailable 503 AnyMember None,
        "The member is stopping; use another one.";
    Idle "IDLE" Unavailable 503 AnyMember None,
        "The stream was closed because it was idle: open a new one on any member.";
    DeadlineExceeded "DEADLINE_EXCEEDED" DeadlineExceeded 504 AnyMember None,
        "The deadline passed before the request had an effect.";
    OutcomeUnknown "OUTCOME_UNKNOWN" Unknown 504 SameKeyOnly None,
        "The response was lost: the request may have taken effect, or may still do so.";
    MemberNotFound "MEMBER_NOT_FOUND" NotFound 404 Never None,
        "The member has never existed.";
    MembershipRefused "MEMBERSHIP_REFUSED" FailedPrecondition 412 Never None,
        "The membership change is not possible at the moment; the message contains the reason.";
    UpgradePending "UPGRADE_PENDING" FailedPrecondition 412 Never None,
        "The request needs a newer feature level than the cluster uses: run `quorate upgrade finish`.";
    MembershipBusy "MEMBERSHIP_BUSY" Unavailable 503 AnyMember Some(500),
        "Another membership change is in progress; the request had no effect.";
    Removed "REMOVED" FailedPrecondition 503 AnyMember None,
        "The member was removed from the cluster; use another one.";
    Unimplemented "UNIMPLEMENTED" Unimplemented 501 Never None,
        "This version of the software does not support the request.";
    Unauthenticated "UNAUTHENTICATED" Unauthenticated 401 Never None,
        "The cluster enforces access, and the request has no valid token.";
    PermissionDenied "PERMISSION_DENIED" PermissionDenied 403 Never None,
        "The roles of the token do not allow the request; the message names the missing permission.";
    AccessChangeRefused "ACCESS_CHANGE_REFUSED" FailedPrecondition 412 Never None,
        "The change of roles, tokens or enforcement is not possible at the moment; the message contains the reason.";
    Ambiguous "AMBIGUOUS" FailedPrecondition 409 Never None,
        "Several instances match, and the request needs one; the message contains their ids.";
    InstanceFailed "INSTANCE_FAILED" Unavailable 502 Never None,
        "The member called an instance for the client, and the instance did not respond with success.";
    ForeignOrigin "FOREIGN_ORIGIN" PermissionDenied 403 Never None,
        "A web page of another site caused the request.";
    RouteNotFound "ROUTE_NOT_FOUND" Unimplemented 404 Never None,
        "The member has no HTTP resource with this path.";
    MethodNotAllowed "METHOD_NOT_ALLOWED" Unimplemented 405 Never None,
        "The HTTP resource does not support the method.";
    TlsRequired "TLS_REQUIRED" FailedPrecondition 426 Never None,
        "The member accepts only TLS on this port: connect with TLS.";
    WrongCluster "WRONG_CLUSTER" FailedPrecondition 421 Never None,
        "The request was sent to the wrong cluster.";
    WrongMember "WRONG_MEMBER" FailedPrecondition 421 Never None,
        "The request was sent to the wrong member.";
    Internal "INTERNAL" Internal 500 Never None,
        "An error in the software or its storage; see the log of the member.";
}

// === impl Reason ===

impl Reason {
    /// The word for the reason in the API.
    pub const fn word(self) -> &'static str {
        self.row().word
    }

    /// Whether a request that failed for this reason may be retried.
    pub const fn retry(self) -> Retry {
        self.row().retry
    }

    /// The reason for a word.
    pub fn from_word(word: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|reason| reason.word() == word)
    }

    /// The gRPC status for this reason. `message` contains what is wrong and what to do.
    pub fn status(self, message: impl Into<String>) -> Status {
        let after = self.row().retry_after_ms.map(u64::from);
        self.row().status(message.into(), after.map(Duration::from_millis))
    }

    /// Like [`Reason::status`], with a specific delay before a retry, rounded up to milliseconds.
    pub fn status_retry_after(self, message: impl Into<String>, retry_after: Duration) -> Status {
        self.row().status(message.into(), Some(retry_after))
    }

    /// The reason of a failed call. If the status was not created by Quorate, it is derived from the code; ambiguous
    /// codes count as [`Reason::OutcomeUnknown`].
    pub fn of(status: &Status) -> Self {
        let word = status.metadata().get(REASON_KEY).and_then(|value| value.to_str().ok());
        word.and_then(Self::from_word)
            .unwrap_or_else(|| Self::from_code(status.code()))
    }

    fn from_code(code: Code) -> Self {
        match code {
            Code::InvalidArgument => Self::InvalidArgument,
            Code::NotFound => Self::NotFound,
            Code::AlreadyExists => Self::AlreadyExists,
            // The code that tonic uses for a message above the size limit.
            Code::OutOfRange => Self::RequestTooLarge,
            Code::Unimplemented => Self::Unimplemented,
            Code::FailedPrecondition => Self::Internal,
            Code::PermissionDenied => Self::PermissionDenied,
            Code::Unauthenticated => Self::Unauthenticated,
            // Even `Unavailable` does not guarantee that the request had no effect: proxies, timers on the way and
            // broken connections report it as well, because tonic maps their HTTP/2 codes to gRPC codes.
            Code::Unavailable
            | Code::DeadlineExceeded
            | Code::ResourceExhausted
            | Code::Internal
            | Code::Cancelled
            | Code::Aborted
            | Code::DataLoss
            | Code::Unknown
            | Code::Ok => Self::OutcomeUnknown,
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.word())
    }
}

// === impl Row ===

impl Row {
    /// The row of a failed call: [`BELOW_MINIMUM`], or that of its [`Reason`].
    pub fn of(status: &Status) -> Self {
        if is_below_minimum(status) {
            BELOW_MINIMUM
        } else {
            Reason::of(status).row()
        }
    }

    fn status(self, message: String, retry_after: Option<Duration>) -> Status {
        let mut metadata = MetadataMap::new();
        let word = self.word.parse().expect("a word of the table is ASCII");
        metadata.insert(REASON_KEY, word);
        if let Some(wait) = retry_after {
            metadata.insert(RETRY_AFTER_KEY, round_up_to_ms(wait).into());
        }
        Status::with_metadata(self.code, truncated(message), metadata)
    }
}

/// The gRPC status for [`BELOW_MINIMUM`].
pub fn below_minimum(message: impl Into<String>) -> Status {
    BELOW_MINIMUM.status(message.into(), None)
}

/// Whether a call failed with [`BELOW_MINIMUM`].
pub fn is_below_minimum(status: &Status) -> bool {
    status
        .metadata()
        .get(REASON_KEY)
        .is_some_and(|word| word == BELOW_MINIMUM.word)
}

/// The delay that `status` recommends before a retry, if any.
pub fn retry_after(status: &Status) -> Option<Duration> {
    let text = status.metadata().get(RETRY_AFTER_KEY)?.to_str().ok()?;
    text.parse().ok().map(Duration::from_millis)
}

/// Messages may quote long input of clients.
fn truncated(mut message: String) -> String {
    if message.len() > MESSAGE_LEN_MAX {
        let ellipsis = '…';
        let mut len = MESSAGE_LEN_MAX - ellipsis.len_utf8();
        while !message.is_char_boundary(len) {
            len -= 1;
        }
        message.truncate(len);
        message.push(ellipsis);
    }
    message
}

fn round_up_to_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}
