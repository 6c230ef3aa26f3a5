//! The mirrors that have subscribed at this member. Their copies get traffic even while no process maintains them.
//!
//! The record of a mirror is among the missing clients from its first subscription on, so the rosters and their file keep
//! it. A barrier names it unless a subscription with its id has acknowledged the write, at any member. A disconnect or a
//! takeover therefore changes no record, and cannot race with a barrier.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{
    MemberId, NamespaceName, ReadableServices, RecordedMirror, ServicePattern, SessionId, TokenId, WatchScope,
};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    Proxies, RosterClient, lower_case, missing::MissingKey, roster::service_hash, roster_copies::RosterCopies,
};
use crate::{AckStatus, Hub, LaggingSession, WatchSession, WrittenScope};

/// The records of a token, and its subscriptions: 16 mirrors with the most namespaces.
const PER_TOKEN_MAX: usize = 1_024;

/// Each barrier reads all records. Beyond this number, a token gets only [`RESERVED_PER_TOKEN`].
const SHARED_MAX: usize = 4_096;

/// One mirror with the most namespaces, during a change of its rules.
const RESERVED_PER_TOKEN: usize = 128;

/// The patterns of an export that count as one record. Its client chooses them, and a large file of rosters is saved late.
const PATTERNS_PER_RECORD: usize = 4;

/// The patterns of one [`RecordedMirror`], which has to fit in a log entry.
const RECORDED_PATTERNS_MAX: usize = 64;

/// The address in a record from a snapshot, which has no addresses.
const RESTORED_ADDRESS: &str = "restored";

/// A mirror of one namespace, or its export to Kubernetes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mirror {
    /// Identifies its copies, across processes. Clients do not get it, because they could acknowledge with it.
    pub id: SessionId,
    /// The namespace.
    pub namespace: NamespaceName,
    /// The services that it may read, as far as they matter for the namespace.
    pub readable: ReadableServices,
    /// An export also has the copies of mirrors, and `readable` has only its services.
    pub is_export: bool,
    /// Its token.
    pub token: Option<TokenId>,
}

/// The subscription of a mirror. Its record stays when it is dropped.
#[derive(Debug)]
pub struct MirrorSubscription {
    hub: Hub,
    number: u64,
    record: Option<MissingKey>,
}

/// The state of a [`MirrorSubscription`].
#[derive(Debug)]
pub(super) struct Subscribed {
    /// The number of its watch session.
    session: u64,
    mirror: Mirror,
    former: Option<SessionId>,
    /// Absent if the mirror has no copies any more.
    record: Option<MissingKey>,
    /// Whether the target has followed this subscription, and so has no copies of other services.
    has_acknowledged: bool,
}

// === impl Mirror ===

impl Mirror {
    /// Selects a mirror in a dismissal, instead of the changing addresses of its processes.
    pub fn label(id: SessionId) -> String {
        format!("mirror-{:06x}", id.get() >> 40)
    }

    /// Selects all mirrors of a token in a dismissal.
    pub fn token_label(token: TokenId) -> String {
        format!("token-{token}")
    }

    /// Its records in the replicated state.
    pub(super) fn to_recorded(&self) -> Vec<RecordedMirror> {
        let record = |services: &[ServicePattern]| RecordedMirror {
            id: self.id,
            namespace: self.namespace.clone(),
            services: services.into(),
            is_export: self.is_export,
            token: self.token,
        };
        match &self.readable {
            ReadableServices::All => vec![record(&[ServicePattern::all()])],
            ReadableServices::Matching(patterns) => patterns.chunks(RECORDED_PATTERNS_MAX).map(record).collect(),
        }
    }

    /// The readable services as texts.
    pub fn patterns(&self) -> Vec<String> {
        match &self.readable {
            ReadableServices::All => vec![ServicePattern::all().to_string()],
            ReadableServices::Matching(patterns) => patterns.iter().map(ToString::to_string).collect(),
        }
    }

    pub(super) fn copies(&self, scope: &WatchScope) -> bool {
        *scope.namespace() == self.namespace && self.readable.touches(scope)
    }

    /// Differs for other permissions, so that a client cannot narrow the record of another one.
    fn record_id(&self) -> Option<SessionId> {
        let text = format!("{} {} {}", self.id.get(), self.namespace, self.patterns().join(" "));
        let text = if self.is_export { text + " export" } else { text };
        (xxh3_64(text.as_bytes()) | 1).try_into().ok()
    }

    /// Its token, and the number of records that it counts as.
    fn usage(&self) -> (Option<TokenId>, usize) {
        let patterns = match &self.readable {
            ReadableServices::Matching(patterns) if self.is_export => patterns.len(),
            ReadableServices::Matching(_) | ReadableServices::All => 0,
        };
        (self.token, patterns.div_ceil(PATTERNS_PER_RECORD).max(1))
    }

    fn may_replace(&self, other: &Self) -> bool {
        self.token == other.token
            || match (&self.readable, &other.readable) {
                (ReadableServices::All, _) => true,
                (ReadableServices::Matching(_), ReadableServices::All) => false,
                (ReadableServices::Matching(own), ReadableServices::Matching(others)) => others
                    .iter()
                    .all(|it| own.binary_search(it).is_ok() || self.readable.includes(it)),
            }
    }
}

// === impl MirrorSubscription ===

impl MirrorSubscription {
    /// Records a mirror, unless its own id is the `former` one. The error is the limit that its token has reached.
    pub fn open(hub: &Hub, session: &WatchSession, mirror: Mirror, former: Option<SessionId>) -> Result<Self, usize> {
        let mut copies = hub.proxies().copies();
        let member = hub.proxies().table().member.filter(|_| former != Some(mirror.id));
        let record = member.map(|member| (member, mirror.record_id()));
        check_limit(copies.subscribed.values().map(|it| (it.mirror.token, 1)), mirror.token)?;
        if let Some((member, id)) = record {
            if !copies.missing.clients.contains_key(&(member, id)) {
                let own = copies.missing.clients.iter().filter(|(key, _)| key.0 == member);
                // A mirror needs its new record before it can replace the restored one.
                let own = own.filter(|(_, it)| it.watcher.address != RESTORED_ADDRESS);
                check_limit(
                    own.filter_map(|(_, it)| Some(it.mirror.as_ref()?.usage())),
                    mirror.token,
                )?;
            }
            if hub.proxies().table().holds_new_mirrors && !copies.has_whole_record((member, id)) {
                (hub.proxies().new_mirrors).send_modify(|new| _ = new.insert((member, id), session.number()));
            }
            let mut client = RosterClient::unknown(&session.watcher().address);
            client.watcher.client.clone_from(&session.watcher().client);
            (client.watcher.session, client.mirror) = (id, Some(Box::new(mirror.clone())));
            copies.missing.add(member, client);
            (copies.has_changed, copies.has_mirrors) = (true, true);
        }
        let number = copies.subscribed.last_key_value().map_or(0, |(last, _)| last + 1);
        let subscribed = Subscribed {
            session: session.number(),
            mirror,
            former,
            record,
            has_acknowledged: false,
        };
        copies.subscribed.insert(number, subscribed);
        Ok(Self {
            hub: hub.clone(),
            number,
            record,
        })
    }

    /// Waits until the record would outlast a crash or the loss of this member. Cancel-safe.
    pub async fn wait_until_recorded(&self) {
        let mut changes = self.hub.proxies().new_mirrors.subscribe();
        drop(
            changes
                .wait_for(|new| self.record.is_none_or(|key| !new.contains_key(&key)))
                .await,
        );
    }

    /// Records an acknowledgement. From then on, the subscription replaces the earlier records of the mirror.
    pub fn acknowledge(&self) {
        if let Some(subscribed) = self.hub.proxies().copies().subscribed.get_mut(&self.number) {
            subscribed.has_acknowledged = true;
        }
    }
}

impl Drop for MirrorSubscription {
    fn drop(&mut self) {
        self.hub.proxies().copies().subscribed.remove(&self.number);
    }
}

/// Its session is even, unlike those of other records, so that the returning mirror replaces it.
pub(super) fn restored_record(member: MemberId, recorded: &RecordedMirror) -> RosterClient {
    let mirror = Mirror {
        id: recorded.id,
        namespace: recorded.namespace.clone(),
        readable: ReadableServices::matching(recorded.services.iter().cloned()),
        is_export: recorded.is_export,
        token: recorded.token,
    };
    let mut client = RosterClient::unknown(RESTORED_ADDRESS);
    client.watcher.session = mirror.record_id().and_then(|it| (it.get() << 1).try_into().ok());
    (client.former_member, client.mirror) = (Some(member), Some(Box::new(mirror)));
    client
}

fn check_limit(usage: impl Iterator<Item = (Option<TokenId>, usize)>, token: Option<TokenId>) -> Result<(), usize> {
    let (all, own) = usage.fold((0, 0), |(all, own), (it, count)| {
        (all + count, own + count * usize::from(it == token))
    });
    let limit = if all < SHARED_MAX {
        PER_TOKEN_MAX
    } else {
        RESERVED_PER_TOKEN
    };
    if own < limit { Ok(()) } else { Err(limit) }
}

// === impl Proxies ===

impl Proxies {
    /// The mirrors in a barrier. `acknowledged` has the numbers of the watch sessions that have the write, in order.
    pub(crate) fn mirror_status(&self, written: &WrittenScope, acknowledged: &[u64]) -> AckStatus {
        let mut status = AckStatus::default();
        let Ok(scope) = &written.services_or_keys() else {
            return status;
        };
        let is_of_copies = matches!(written, WrittenScope::Copies(_));
        let copies = self.copies();
        let current = (copies.subscribed.values()).filter(|it| {
            it.record.is_some() && acknowledged.binary_search(&it.session).is_ok() && it.mirror.copies(scope)
        });
        let mut seen: BTreeSet<_> = current.map(|it| it.mirror.id).collect();
        status.resumed.extend(seen.iter().copied());
        let hash = match scope {
            WatchScope::Service(key) => Some(service_hash(&lower_case(key))),
            WatchScope::Prefix(..) | WatchScope::Namespace(_) => None,
        };
        let records = copies.missing.clients.iter().filter(|(_, it)| it.mirror.is_some());
        let mut records: Vec<_> = records
            .map(|(key, it)| (copies.missing.is_long_missing(*key), it))
            .collect();
        // A mirror may have several records, of which a recent one counts.
        records.sort_by_key(|(is_long_missing, _)| *is_long_missing);
        for (is_long_missing, client) in records {
            if let Some(mirror) = &client.mirror
                && mirror.copies(scope)
                && (mirror.is_export || !is_of_copies)
                && hash.is_none_or(|hash| client.services.binary_search(&hash).is_err())
                && seen.insert(mirror.id)
            {
                status.lagging.push(LaggingSession {
                    session: Some(mirror.id),
                    is_mirror: true,
                    mirror_token: mirror.token,
                    ..client.lagging(is_long_missing)
                });
            }
        }
        status
    }
}

// === impl RosterCopies ===

impl RosterCopies {
    /// Whether this member or another member has this record, without dismissed services.
    fn has_whole_record(&self, (member, id): MissingKey) -> bool {
        let of_others = (self.all_clients()).filter(|it| it.watcher.session == id && it.former_member != Some(member));
        let mut records = self.missing.clients.get(&(member, id)).into_iter().chain(of_others);
        records.any(|it| it.mirror.is_some() && it.services.is_empty())
    }

    /// The records, of any member, that the subscriptions at this member replace.
    pub(super) fn replaced_mirrors(&self) -> BTreeSet<SessionId> {
        let (mut records, mut replaced) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
        for client in self.all_clients().take_while(|_| !self.subscribed.is_empty()) {
            if let Some(mirror) = client.mirror.as_deref() {
                records
                    .entry((mirror.id, &mirror.namespace))
                    .or_default()
                    .push((&client.watcher, mirror));
            }
        }
        // Only the latest subscription examines the records of an id: comparing all pairs could block writes for minutes.
        for own in self.subscribed.values().rev().filter(|it| it.has_acknowledged) {
            let ids = own.former.into_iter().chain([own.mirror.id]);
            for (watcher, mirror) in ids
                .filter_map(|id| records.remove(&(id, &own.mirror.namespace)))
                .flatten()
            {
                if own.record.is_none_or(|key| key.1 != watcher.session) && own.mirror.may_replace(mirror) {
                    replaced.extend(watcher.session);
                }
            }
        }
        replaced
    }

    /// The records of the subscriptions at this member. They cannot be removed.
    pub(super) fn subscribed_mirrors(&self) -> BTreeSet<Option<SessionId>> {
        self.subscribed.values().filter_map(|it| Some(it.record?.1)).collect()
    }
}
