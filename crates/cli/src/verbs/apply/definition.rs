//! The objects that files define, and their tables in TOML.

use std::{collections::BTreeSet, fmt::Display, str::FromStr};

use quorate_client::QuotaLimits;
use quorate_model::{
    AnyRule, GuardShare, Issuer, LeaseTtl, MinAvailable, ProtectMinimum, ServiceSettings, SettingsPatch,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use crate::args::{lease_ttl, parse_share, size};

/// An object without its name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub(super) enum Definition {
    Role(RoleTable),
    Issuer(Issuer),
    Quota(QuotaTable),
    Service(Settings),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RoleTable {
    pub(super) rules: BTreeSet<AsText<AnyRule>>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct QuotaTable {
    instances: Option<u64>,
    keys: Option<u64>,
    #[serde(deserialize_with = "bytes")]
    bytes: Option<u64>,
}

/// All settings of a service. Those that a file omits have their defaults.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "SettingsTable", into = "SettingsTable")]
pub(super) struct Settings {
    pub(super) settings: ServiceSettings,
    pub(super) min_available: MinAvailable,
}

/// The keys are the flags of `service set`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct SettingsTable {
    guard_share: Option<String>,
    default_ttl: Option<String>,
    protect_minimum: Option<u32>,
    min_available: Option<u32>,
}

/// A value that a file has as its text.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AsText<T>(pub(super) T);

impl Definition {
    /// Whether it is the same as no object: a quota without limits, or the default settings.
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::Quota(QuotaTable::default()) || *self == Self::Service(Settings::default())
    }
}

impl<'de, T: FromStr<Err: Display>> Deserialize<'de> for AsText<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let parsed = String::deserialize(deserializer)?.parse();
        parsed.map(Self).map_err(D::Error::custom)
    }
}

impl<T: Display> Serialize for AsText<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&self.0)
    }
}

/// A number, or a text such as `32MiB`.
fn bytes<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    let value = serde_json::Value::deserialize(deserializer)?;
    let parsed = (value.as_u64()).map_or_else(|| size(value.as_str().unwrap_or_default()), Ok);
    parsed.map(Some).map_err(D::Error::custom)
}

// === impl QuotaTable ===

impl From<QuotaLimits> for QuotaTable {
    fn from(limits: QuotaLimits) -> Self {
        Self {
            instances: limits.instances,
            keys: limits.keys,
            bytes: limits.bytes,
        }
    }
}

impl From<QuotaTable> for QuotaLimits {
    fn from(table: QuotaTable) -> Self {
        let mut limits = Self::default();
        limits.instances = table.instances;
        limits.keys = table.keys;
        limits.bytes = table.bytes;
        limits
    }
}

// === impl Settings ===

impl Settings {
    pub(super) fn patch(self) -> SettingsPatch {
        SettingsPatch {
            guard_share: Some(self.settings.guard_share),
            default_ttl: Some(self.settings.default_ttl),
            protect_minimum: Some(self.settings.protect_minimum),
        }
    }
}

impl TryFrom<SettingsTable> for Settings {
    type Error = String;

    fn try_from(table: SettingsTable) -> Result<Self, String> {
        let protect_minimum = table.protect_minimum.map(ProtectMinimum::try_from).transpose();
        let min_available = table.min_available.map(MinAvailable::try_from).transpose();
        let patch = SettingsPatch {
            guard_share: table.guard_share.as_deref().map(parse_share).transpose()?,
            default_ttl: table.default_ttl.as_deref().map(lease_ttl).transpose()?,
            protect_minimum: protect_minimum.map_err(|problem| problem.to_string())?,
        };
        Ok(Self {
            settings: ServiceSettings::default().patched(&patch),
            min_available: min_available
                .map_err(|problem| problem.to_string())?
                .unwrap_or_default(),
        })
    }
}

impl From<Settings> for SettingsTable {
    fn from(
        Settings {
            settings,
            min_available,
        }: Settings,
    ) -> Self {
        let default = ServiceSettings::default();
        let share = |it: GuardShare| format!("{}%", it.as_percent());
        let ttl = |it: LeaseTtl| match it.as_ms() {
            ms if ms % 1_000 == 0 => format!("{}s", ms / 1_000),
            ms => format!("{ms}ms"),
        };
        Self {
            guard_share: (settings.guard_share != default.guard_share).then(|| share(settings.guard_share)),
            default_ttl: (settings.default_ttl != default.default_ttl).then(|| ttl(settings.default_ttl)),
            protect_minimum: Some(settings.protect_minimum.get().into()).filter(|count| *count > 0),
            min_available: Some(min_available.get().into()).filter(|count| *count > 0),
        }
    }
}
