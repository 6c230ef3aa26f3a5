//! Records: the events of one revision, with their time and their author.

use std::{borrow::Cow, fmt, net::IpAddr};

use ecow::EcoString;
use quorate_model::{
    Address, Endpoint, InstanceId, NamespaceName, Port, ResolveRule, ResolvedInstance, Revision, ServiceKey, TokenId,
    Version, Weight, ZoneName, keys::Key,
};

/// The events of one revision.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Record {
    /// The revision.
    pub revision: Revision,
    /// Milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Whether the entry has no time, so that `at_ms` is by the clock of a member that applied it.
    pub is_local_time: bool,
    /// Whether that member has applied it during its start, so that the change may be much older than `at_ms`.
    pub is_replayed: bool,
    /// Absent if the cluster has made the change itself, or if the entry does not record its caller.
    pub author: Option<Author>,
    /// The roles of the author's token, separated by commas. Empty without a token.
    pub team: EcoString,
    /// The events, in the same order on all members: causes before their effects.
    pub events: Vec<Event>,
}

/// The caller that has requested a change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Author {
    /// The id of its token, if that has one.
    pub token: Option<TokenId>,
    /// The description of its token. Empty without a token.
    pub name: EcoString,
    /// The address from which the request came.
    pub address: Option<IpAddr>,
}

/// A change of one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// The object to which the event belongs.
    pub subject: Subject,
    /// The topic.
    pub category: Category,
    /// What happened.
    pub kind: Kind,
    /// The id of the instance, or the number of the member.
    pub id: Option<InstanceId>,
    /// The addresses of the instance or the member that `before` and `after` lack. See [`Event::all_addresses`].
    pub addresses: Vec<EventAddress>,
    /// The rule that excludes or keeps the instance, or that no longer excludes it.
    pub rule: Option<ResolveRule>,
    /// The cause in words. It contains neither the author nor anything that a reader of the event may not read.
    pub explanation: Cow<'static, str>,
    /// The instance before the change, if a default resolve returned it. Only for [`Category::Instance`].
    pub before: Option<Target>,
    /// The instance after the change, if a default resolve returns it. Only for [`Category::Instance`].
    pub after: Option<Target>,
}

/// The object to which an event belongs, which determines its readers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Subject {
    /// A service.
    Service(ServiceKey),
    /// A key.
    Key(Key),
    /// All services of a namespace: guards and overrides, which the readers of any of these services may see.
    Namespace(NamespaceName),
    /// The cluster. The readers of any service may see its guards; [`Category::Access`] requires `access-manage`,
    /// [`Category::Quota`] `cluster-manage`, and all other categories `cluster-read`.
    Cluster,
}

/// An instance in a default response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// Its main endpoint. Absent if it has no port for traffic.
    pub endpoint: Option<Endpoint>,
    /// Its version.
    pub version: Option<Version>,
    /// Its zone.
    pub zone: Option<ZoneName>,
    /// Its effective weight, which may be 0.
    pub weight: Weight,
}

/// An address of an instance or a member. Displayed as `HOST` or `HOST:PORT`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventAddress {
    /// The IP address or the host name.
    pub address: Address,
    /// Absent if the instance has only an address.
    pub port: Option<Port>,
}

/// Declares an enum whose values are words in files and in the API. A word never changes.
macro_rules! words {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $word:literal,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)*
        }

        impl $name {
            /// All values.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)*];

            /// The word.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)*
                }
            }

            /// The value with this word, if there is one.
            pub fn parse(word: &str) -> Option<Self> {
                match word {
                    $($word => Some(Self::$variant),)*
                    _ => None,
                }
            }
        }
    };
}

words! {
    /// The topics of events.
    Category {
        /// An instance. A revision has at most one such event for each instance.
        Instance = "instance",
        /// The first or the last instance of a version.
        Deployment = "deployment",
        /// An override.
        Override = "override",
        /// A guard.
        Guard = "guard",
        /// The failover of a service to standby copies.
        Failover = "failover",
        /// A key.
        Key = "key",
        /// A lock that its holder has lost.
        Lock = "lock",
        /// A member.
        Member = "member",
        /// The leadership.
        Leader = "leader",
        /// The settings of a service, a prepared query, the size of the key store, the feature level, or a restore.
        Settings = "settings",
        /// A quota.
        Quota = "quota",
        /// A role, a token, or the enforcement of access control.
        Access = "access",
        /// The time has stepped back, or commits were delayed. The id of the event is the previous time, or the start of
        /// the delay, in milliseconds since the Unix epoch.
        Clock = "clock",
    }
}

words! {
    /// What happened to an object.
    Kind {
        /// An instance entered default responses.
        Entered = "entered",
        /// An instance left them.
        Left = "left",
        /// An instance stays in them although its lease has lapsed.
        Kept = "kept",
        /// An object was removed. For an instance: one that was not in default responses.
        Removed = "removed",
        /// An object was changed.
        Changed = "changed",
        /// A guard was raised.
        GuardRaised = "guard-raised",
        /// A guard was dropped.
        GuardDropped = "guard-dropped",
        /// An override, a key, a member or a token was added.
        Added = "added",
        /// A deployment or a failover began.
        Started = "started",
        /// A version lost its last instance, or a failover ended.
        Ended = "ended",
        /// An override expired, or the lease of a lock lapsed.
        Expired = "expired",
        /// A lock was taken from its holder.
        Broken = "broken",
        /// A member became the leader.
        Elected = "elected",
        /// Changes took effect later than their times say.
        Delayed = "delayed",
    }
}

// === impl Event ===

impl Event {
    /// An event without an id, addresses, a rule and targets.
    pub fn new(subject: Subject, category: Category, kind: Kind, explanation: impl Into<Cow<'static, str>>) -> Self {
        Self {
            subject,
            category,
            kind,
            id: None,
            addresses: Vec::new(),
            rule: None,
            explanation: explanation.into(),
            before: None,
            after: None,
        }
    }

    /// All addresses of the instance or the member before and after the change, each once.
    pub fn all_addresses(&self) -> impl Iterator<Item = EventAddress> {
        let [after, before] =
            [&self.after, &self.before].map(|target| target.as_ref()?.endpoint.as_ref().map(EventAddress::from));
        let before = before.filter(|before| Some(before) != after.as_ref());
        after.into_iter().chain(before).chain(self.addresses.iter().cloned())
    }

    pub(crate) fn add_address(&mut self, address: EventAddress) {
        let has_address = |target: &Target| {
            (target.endpoint.as_ref()).is_some_and(|it| Some(it.port) == address.port && it.address == address.address)
        };
        if !self.after.iter().chain(&self.before).any(has_address) && !self.addresses.contains(&address) {
            self.addresses.push(address);
        }
    }
}

// === impl Subject ===

impl Subject {
    /// The namespace, unless the subject is the cluster.
    pub fn namespace(&self) -> Option<&NamespaceName> {
        match self {
            Self::Service(ServiceKey { namespace, .. })
            | Self::Key(Key { namespace, .. })
            | Self::Namespace(namespace) => Some(namespace),
            Self::Cluster => None,
        }
    }
}

// === impl Target ===

impl Target {
    /// The target of an instance, if a default resolve returns it.
    pub fn of(resolved: &ResolvedInstance) -> Option<Self> {
        resolved.is_available().then(|| Self::of_available(resolved))
    }

    #[inline]
    pub(crate) fn of_available(resolved: &ResolvedInstance) -> Self {
        Self {
            endpoint: resolved.main_endpoint().cloned(),
            version: resolved.instance.version().cloned(),
            zone: resolved.instance.spec().locality().zone.clone(),
            weight: resolved.weight(),
        }
    }
}

// === impl EventAddress ===

impl From<&Endpoint> for EventAddress {
    fn from(endpoint: &Endpoint) -> Self {
        Self {
            address: endpoint.address.clone(),
            port: Some(endpoint.port),
        }
    }
}

impl fmt::Display for EventAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = self.address.to_string();
        match self.port {
            Some(port) if host.contains(':') => write!(f, "[{host}]:{port}"),
            Some(port) => write!(f, "{host}:{port}"),
            None => f.write_str(&host),
        }
    }
}
