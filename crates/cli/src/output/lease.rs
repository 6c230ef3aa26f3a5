//! Leases and their instances.

use quorate_client::{ClusterResponse, LeaseState, SessionsEnded};
use quorate_model::{Generation, InstanceId, LeaseId, LeaseKind, NamespaceName, Owner, ServiceName};
use serde::Serialize;

use super::{
    format::{comma_separated, count_text, duration_text, milliseconds, or_dash, value_or_dash},
    header::HeaderView,
    instance::InstanceKeyView,
    json_id::JsonId,
    table::{Column, table},
    view::{Detail, View},
};

/// The number of instances of a lease that are named in a list of leases.
const NAMED_IN_LIST_MAX: usize = 3;

/// The number of instances per lease that members include in a list of leases.
const LISTED_MAX: usize = 16;

/// The output of `register --keep-alive`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct KeepAliveView {
    namespace: String,
    service: String,
    id: String,
    generation: u64,
    lease_id: u64,
}

/// The output of `lease show`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LeaseView {
    header: HeaderView,
    lease: LeaseStateView,
}

/// The output of `lease list`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LeasesView {
    header: HeaderView,
    leases: Vec<LeaseStateView>,
}

/// The output of `token end-sessions`.
#[derive(Debug, Serialize)]
pub(crate) struct SessionsEndedView {
    header: HeaderView,
    ended: u64,
}

/// A lease.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "they are fields of the JSON")]
struct LeaseStateView {
    id: u64,
    owner: String,
    incarnation: JsonId,
    ttl_ms: u64,
    granted_at_ms: u64,
    window_start: JsonId,
    outcomes: u64,
    remove_after_ms: u64,
    lapsed: bool,
    changed_revision: u64,
    instances: Vec<InstanceKeyView>,
    renewed_ago_ms: Option<u64>,
    remaining_ms: Option<u64>,
    own: bool,
    strict: bool,
    locks: u32,
    never_lapses: bool,
    unguarded: bool,
    token_id: String,
}

const ID: Column<LeaseStateView> = Column::new("LEASE", |lease| lease.id.to_string());
const OWNER: Column<LeaseStateView> = Column::new("OWNER", |lease| or_dash(&lease.owner));
const TOKEN: Column<LeaseStateView> = Column::optional(
    "TOKEN",
    |lease| !lease.token_id.is_empty(),
    |lease| or_dash(&lease.token_id),
);
const TTL: Column<LeaseStateView> = Column::new("TTL", |lease| {
    value_or_dash((!lease.never_lapses).then(|| duration_text(lease.ttl_ms)))
});
const STATE: Column<LeaseStateView> = Column::new("STATE", |lease| {
    let state = if lease.lapsed { "lapsed" } else { "live" };
    state.to_owned()
});
const LAPSES_IN: Column<LeaseStateView> = Column::new("LAPSES IN", |lease| {
    value_or_dash(lease.remaining_ms.map(duration_text))
});

const LEASE_COLUMNS: &[Column<LeaseStateView>] = &[
    ID,
    OWNER,
    TOKEN,
    Column::wide("INCARNATION", |lease| lease.incarnation.to_string()),
    TTL,
    STATE,
    Column::new("RENEWED", LeaseStateView::renewed_text),
    LAPSES_IN,
    Column::wide("RETAINED OUTCOMES", |lease| {
        format!("{} from write {}", lease.outcomes, lease.window_start)
    }),
];

const LIST_COLUMNS: &[Column<LeaseStateView>] = &[
    ID,
    OWNER,
    TOKEN,
    TTL,
    STATE,
    Column::wide("RENEWED", LeaseStateView::renewed_text),
    LAPSES_IN,
    Column::brief("INSTANCES", |lease| {
        lease.lock_count().unwrap_or_else(|| lease.instance_count())
    }),
    Column::wide("INSTANCES", |lease| {
        lease.lock_count().unwrap_or_else(|| lease.instance_names())
    }),
];

const INSTANCE_COLUMNS: &[Column<InstanceKeyView>] = &[Column::new("INSTANCE", InstanceKeyView::path)];

// === impl KeepAliveView ===

impl KeepAliveView {
    pub(crate) fn new(
        namespace: &NamespaceName,
        service: &ServiceName,
        id: &InstanceId,
        generation: Generation,
        lease: LeaseId,
    ) -> Self {
        Self {
            namespace: namespace.to_string(),
            service: service.to_string(),
            id: id.to_string(),
            generation: generation.get(),
            lease_id: lease.get(),
        }
    }
}

impl View for KeepAliveView {
    fn text(&self, _detail: Detail) -> String {
        let Self {
            namespace,
            service,
            id,
            generation,
            lease_id,
        } = self;
        format!("registered {namespace}/{service}/{id}, generation {generation}, lease {lease_id}")
    }
}

impl View for LeaseView {
    fn text(&self, detail: Detail) -> String {
        let lease = table(LEASE_COLUMNS, [&self.lease], detail);
        if let Some(locks) = self.lease.lock_count() {
            return format!("{lease}\n\nstrict, {locks}; {}", self.header.line());
        }
        let instances = table(INSTANCE_COLUMNS, &self.lease.instances, detail);
        let count = count_text(self.lease.instances.len() as u64, "instance");
        let kind = if self.lease.unguarded { "unguarded, " } else { "" };
        format!("{lease}\n\n{instances}\n\n{kind}{count}; {}", self.header.line())
    }
}

impl View for LeasesView {
    fn text(&self, detail: Detail) -> String {
        let leases = table(LIST_COLUMNS, &self.leases, detail);
        let count = count_text(self.leases.len() as u64, "lease");
        format!("{leases}\n\n{count}; {}", self.header.line())
    }
}

// === impl SessionsEndedView ===

impl View for SessionsEndedView {
    fn text(&self, _detail: Detail) -> String {
        format!("ended {}; {}", count_text(self.ended, "lease"), self.header.line())
    }
}

impl From<&ClusterResponse<SessionsEnded>> for SessionsEndedView {
    fn from(response: &ClusterResponse<SessionsEnded>) -> Self {
        Self {
            header: (&response.header).into(),
            ended: response.value.ended,
        }
    }
}

// === impl LeaseStateView ===

impl LeaseStateView {
    fn renewed_text(&self) -> String {
        value_or_dash(self.renewed_ago_ms.map(|ms| format!("{} ago", duration_text(ms))))
    }

    /// The number of locks of a strict lease, which has no instances.
    fn lock_count(&self) -> Option<String> {
        self.strict.then(|| count_text(self.locks.into(), "lock"))
    }

    /// The number of instances in a list of leases, such as `3`, or `16+` if there may be more.
    fn instance_count(&self) -> String {
        let count = self.instances.len();
        let more = if count < LISTED_MAX { "" } else { "+" };
        format!("{count}{more}")
    }

    fn instance_names(&self) -> String {
        let named = self.instances.iter().take(NAMED_IN_LIST_MAX);
        let more = (self.instances.len() > NAMED_IN_LIST_MAX).then(|| "…".to_owned());
        comma_separated(named.map(InstanceKeyView::path).chain(more))
    }
}

impl From<&ClusterResponse<LeaseState>> for LeaseView {
    fn from(response: &ClusterResponse<LeaseState>) -> Self {
        Self {
            header: (&response.header).into(),
            lease: (&response.value).into(),
        }
    }
}

impl From<&ClusterResponse<Vec<LeaseState>>> for LeasesView {
    fn from(response: &ClusterResponse<Vec<LeaseState>>) -> Self {
        Self {
            header: (&response.header).into(),
            leases: response.value.iter().map(LeaseStateView::from).collect(),
        }
    }
}

impl From<&LeaseState> for LeaseStateView {
    fn from(state: &LeaseState) -> Self {
        let lease = &state.lease;
        Self {
            id: lease.id.get(),
            owner: lease.owner.as_ref().map_or_default(Owner::to_string),
            incarnation: JsonId(lease.incarnation.get()),
            ttl_ms: lease.ttl.as_ms(),
            granted_at_ms: lease.granted_at_ms,
            window_start: JsonId(state.window_start.get()),
            outcomes: state.outcomes,
            remove_after_ms: lease.remove_after.as_ms(),
            lapsed: state.lapsed,
            changed_revision: state.changed_revision.get(),
            instances: state.instances.iter().map(InstanceKeyView::from).collect(),
            renewed_ago_ms: state.renewed_ago.map(milliseconds),
            remaining_ms: state.remaining.map(milliseconds),
            own: lease.kind == LeaseKind::Own,
            strict: state.strict,
            locks: state.locks,
            never_lapses: state.never_lapses,
            unguarded: state.unguarded,
            token_id: state.token.as_ref().map_or_default(ToString::to_string),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_model::{Incarnation, Lease, LeaseTtl, RemoveAfter, Revision, Sequence};

    use super::{super::tests::*, *};

    fn live() -> LeaseState {
        let instance = |id: usize| quorate_model::InstanceKey {
            namespace: "default".parse().unwrap(),
            service: "payments".parse().unwrap(),
            id: format!("payments-{id}").parse().unwrap(),
        };
        LeaseState {
            lease: Lease {
                id: LeaseId::new(41),
                owner: Some("pod-7".parse().unwrap()),
                incarnation: Incarnation::try_from(9).unwrap(),
                ttl: LeaseTtl::default(),
                remove_after: RemoveAfter::default_for(LeaseTtl::default()),
                kind: LeaseKind::Granted,
                granted_at_ms: 1_760_000_000_000,
            },
            window_start: Sequence::FIRST,
            outcomes: 3,
            lapsed: false,
            changed_revision: Revision::new(41),
            instances: (1..=4).map(instance).collect(),
            renewed_ago: Some(Duration::from_millis(1_200)),
            remaining: Some(Duration::from_millis(13_800)),
            strict: false,
            locks: 0,
            never_lapses: false,
            unguarded: false,
            token: None,
        }
    }

    fn lapsed() -> LeaseState {
        let LeaseState { lease, .. } = live();
        LeaseState {
            lease: Lease {
                id: LeaseId::new(42),
                owner: None,
                kind: LeaseKind::Own,
                ..lease
            },
            lapsed: true,
            changed_revision: Revision::new(50),
            instances: Vec::new(),
            renewed_ago: None,
            remaining: None,
            ..live()
        }
    }

    fn shown(state: &LeaseState) -> LeaseView {
        let (header, lease) = ((&response(()).header).into(), state.into());
        LeaseView { header, lease }
    }

    fn listed(states: &[LeaseState]) -> LeasesView {
        let (header, leases) = ((&response(()).header).into(), states.iter().map(Into::into).collect());
        LeasesView { header, leases }
    }

    #[test]
    fn lease_show_prints_the_lease_and_its_instances() {
        check("lease-show", &shown(&live()));
    }

    #[test]
    fn lease_list_prints_one_line_per_lease() {
        let view = listed(&[live(), lapsed()]);
        check("lease-list", &view);
        let mut pod = live();
        pod.lease.owner = Some("payments-7d9f8b6c5-x2k4q".parse().unwrap());
        pod.lease.id = LeaseId::new(4_294_967_338);
        check_width(&shown(&pod));
        check_width(&listed(&[pod]));
    }

    #[test]
    fn register_keep_alive_prints_one_line() {
        let view = KeepAliveView::new(
            &NamespaceName::default(),
            &"payments".parse().unwrap(),
            &"a".parse().unwrap(),
            Generation::new(42),
            LeaseId::new(41),
        );
        assert_eq!(view.text(Detail::Brief).lines().count(), 1);
        check("register-keep-alive", &view);
    }
}
