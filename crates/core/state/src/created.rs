//! The objects that count towards the token that created them.

use quorate_model::{AnyOverrideTarget, GuardScope, NamespaceName, OriginName, ServiceKey, prepared_query::QueryId};

use crate::Counted;

/// An object that counts towards the token that created it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Created {
    Override(AnyOverrideTarget),
    Settings(ServiceKey),
    Minimum(ServiceKey),
    Origin(NamespaceName, OriginName),
    Guard(GuardScope),
    Query(QueryId),
}

impl Created {
    pub(crate) fn counted(&self) -> Counted {
        match self {
            Self::Override(_) => Counted::Overrides,
            Self::Settings(_) => Counted::ServiceSettings,
            Self::Minimum(_) => Counted::Minimums,
            Self::Origin(..) => Counted::Origins,
            Self::Guard(_) => Counted::Guards,
            Self::Query(_) => Counted::Queries,
        }
    }
}
