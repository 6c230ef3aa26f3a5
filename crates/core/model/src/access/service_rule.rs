//! Rules for services and the cluster.

use std::{fmt, str::FromStr};

use super::{ClusterAction, Permission, ServiceAction, ServicePattern};
use crate::InvalidValue;

/// The actions on services that a rule allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RuleAction {
    /// Reading.
    Read,
    /// Registering instances, and reading.
    Register,
    /// Operating services, and reading.
    Operate,
}

/// Allows actions on services or on the cluster. No rule denies: all rules of all roles of a token add up.
///
/// The replicated state contains the rules of a role in the order of this type and of [`ServicePattern`], as text. So
/// neither the order nor the text of existing rules may change.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Rule {
    /// On the services that match a pattern.
    Service(RuleAction, ServicePattern),
    /// On the cluster.
    Cluster(ClusterAction),
}

// === impl RuleAction ===

impl RuleAction {
    const ALL: [Self; 3] = [Self::Read, Self::Register, Self::Operate];

    const fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Register => "register",
            Self::Operate => "operate",
        }
    }

    pub(super) const fn allows(self, action: ServiceAction) -> bool {
        match action {
            ServiceAction::Read => true,
            ServiceAction::Register => matches!(self, Self::Register),
            ServiceAction::SetAvailability => matches!(self, Self::Register | Self::Operate),
            ServiceAction::Operate => matches!(self, Self::Operate),
        }
    }
}

// === impl Rule ===

impl Rule {
    /// Whether the rule alone grants a permission.
    pub fn allows(&self, permission: &Permission) -> bool {
        match (self, permission) {
            (_, Permission::Token) => true,
            (Self::Cluster(allowed), Permission::Cluster(action)) => allowed == action,
            (Self::Cluster(_), _) | (Self::Service(..), Permission::Cluster(_)) => false,
            (Self::Service(allowed, pattern), Permission::Service(action, key)) => {
                allowed.allows(*action) && pattern.matches(key)
            }
            (Self::Service(allowed, pattern), Permission::Namespace(action, namespace)) => {
                allowed.allows(*action) && pattern.covers(namespace, "")
            }
            (Self::Service(allowed, pattern), Permission::AllServices(action)) => {
                allowed.allows(*action) && pattern.covers_all()
            }
            (Self::Service(allowed, _), Permission::AnyService(action)) => allowed.allows(*action),
        }
    }
}

/// The text in commands and requests, such as `read default/*` or `cluster-manage`.
impl FromStr for Rule {
    type Err = InvalidValue;

    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        let cluster_actions = [ClusterAction::Read, ClusterAction::Manage, ClusterAction::ManageAccess];
        let mut words = text.split_ascii_whitespace();
        let first = words.next().unwrap_or_default();
        let pattern = words.next();
        let rest = words.next();
        let cluster = cluster_actions.into_iter().find(|action| action.as_str() == first);
        let service = RuleAction::ALL.into_iter().find(|action| action.as_str() == first);
        match (cluster, service, pattern, rest) {
            (Some(action), None, None, None) => Ok(Self::Cluster(action)),
            (None, Some(action), Some(pattern), None) => Ok(Self::Service(action, pattern.parse()?)),
            _ => Err(InvalidValue::new(
                "rule",
                format!(
                    "{text:?} is unknown; write read, register or operate with a pattern, such as \"read default/*\", \
                     key-read or key-write with a pattern of keys, mirror with an origin and a pattern, or \
                     cluster-read, cluster-manage or access-manage"
                ),
            )),
        }
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service(action, pattern) => write!(f, "{} {pattern}", action.as_str()),
            Self::Cluster(action) => f.write_str(action.as_str()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Role, ServiceKey};

    fn rule(text: &str) -> Rule {
        text.parse().unwrap()
    }

    fn payments() -> ServiceKey {
        ServiceKey {
            namespace: "shop".parse().unwrap(),
            service: "payments".parse().unwrap(),
        }
    }

    #[test]
    fn register_and_operate_allow_reading_but_not_each_other() {
        let on = |action| Permission::Service(action, payments());
        for (text, read, register, set_availability, operate) in [
            ("read shop/payments", true, false, false, false),
            ("register shop/pay*", true, true, true, false),
            ("operate shop/*", true, false, true, true),
            ("register shop/other", false, false, false, false),
            ("cluster-manage", false, false, false, false),
        ] {
            let allowed = [
                ServiceAction::Read,
                ServiceAction::Register,
                ServiceAction::SetAvailability,
                ServiceAction::Operate,
            ]
            .map(|action| rule(text).allows(&on(action)));
            assert_eq!(allowed, [read, register, set_availability, operate], "{text}");
        }
    }

    #[test]
    fn action_on_a_namespace_needs_a_rule_for_all_its_services() {
        let operate = Permission::Namespace(ServiceAction::Operate, "shop".parse().unwrap());
        assert!(rule("operate shop/*").allows(&operate));
        assert!(rule("operate */*").allows(&operate));
        assert!(!rule("operate shop/pay*").allows(&operate));
        let everywhere = Permission::AllServices(ServiceAction::Operate);
        assert!(!rule("operate shop/*").allows(&everywhere) && rule("operate */*").allows(&everywhere));
    }

    #[test]
    fn rule_is_displayed_as_it_is_parsed() {
        for text in [
            "read */*",
            "register shop/pay*",
            "operate shop/a",
            "cluster-read",
            "access-manage",
        ] {
            assert_eq!(rule(text).to_string(), text);
        }
        assert_eq!(rule("  read   shop/*  ").to_string(), "read shop/*");
        for text in [
            "",
            "read",
            "write shop/*",
            "cluster-read shop/*",
            "read shop/* shop/b",
            "read shop",
        ] {
            assert!(text.parse::<Rule>().is_err(), "{text}");
        }
    }

    #[test]
    fn admin_role_allows_everything() {
        let admin = Role::admin();
        for text in [
            "register shop/a",
            "operate */*",
            "cluster-read",
            "cluster-manage",
            "access-manage",
        ] {
            let permission = match rule(text) {
                Rule::Service(RuleAction::Register, _) => Permission::Service(ServiceAction::Register, payments()),
                Rule::Service(..) => Permission::AllServices(ServiceAction::Operate),
                Rule::Cluster(action) => Permission::Cluster(action),
            };
            assert!(admin.allows(&permission.into()), "{text}");
        }
    }
}
