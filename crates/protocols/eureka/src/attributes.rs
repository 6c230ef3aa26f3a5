//! The parts of a registration that an instance has no fields for.
//!
//! They are stored in the metadata of the instance, as JSON under one key, so this is a stored format. Other APIs can
//! write any text there. Therefore numbers have the sizes of their fields in Java, and no text is trusted.

use std::{collections::BTreeMap, fmt::Write as _, sync::LazyLock};

use quorate_model::{Instance, MetadataKey};
use serde::{Deserialize, Serialize};

use crate::status::Status;

/// The metadata key of the attributes.
pub(crate) static KEY: LazyLock<MetadataKey> = LazyLock::new(|| "eureka.attributes".parse().expect("it is valid"));

/// The attributes of an instance that was registered over the Eureka API.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Attributes {
    /// The id, if the key of the instance contains only its hash.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) long_id: Option<String>,
    /// The address to which the host name and the URLs belong. Another API may change the endpoints.
    pub(crate) address: String,
    pub(crate) host_name: String,
    /// The status in the registration.
    pub(crate) status: Status,
    /// Whether the instance drains because of that status, and not because of an operator. The state machine removes
    /// this field when a command changes or repeats the drain.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) drains_itself: bool,
    /// Whether `PUT status?value=UP` overrides a registered `OUT_OF_SERVICE`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_up_override: bool,
    /// The time of the last change according to the client.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) dirty_at_ms: Option<i64>,
    pub(crate) renewal_interval_s: i32,
    pub(crate) duration_s: i32,
    /// The number of the port that has no endpoint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) disabled_port: Option<u16>,
    /// The enabled ports, if the instance has aliases.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) alias_ports: Vec<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) vip: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) secure_vip: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) country: Option<i32>,
    /// The metadata of the data center, if that is AWS.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) aws: Option<BTreeMap<String, String>>,
    /// Whether the data center has the name `Netflix`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_in_netflix: bool,
    /// The URLs and the names of groups, by the names of their fields.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) texts: BTreeMap<String, String>,
    /// The entries that the metadata of an instance cannot contain.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) metadata: BTreeMap<String, String>,
}

impl Attributes {
    pub(crate) const COUNTRY_DEFAULT: i32 = 1;

    /// The fields of a registration that are only stored and returned.
    pub(crate) const TEXTS: [&str; 7] = [
        "homePageUrl",
        "statusPageUrl",
        "healthCheckUrl",
        "secureHealthCheckUrl",
        "appGroupName",
        "asgName",
        "sid",
    ];

    /// The attributes of an instance, if it has valid ones.
    pub(crate) fn of(instance: &Instance) -> Option<Self> {
        serde_json::from_str(instance.spec().metadata().get(&KEY)?.as_str()).ok()
    }

    /// The value in the metadata.
    pub(crate) fn to_text(&self) -> String {
        let json = serde_json::to_string(self).expect("all keys are texts");
        let mut text = String::with_capacity(json.len());
        for character in json.chars() {
            // JSON allows the control characters from U+007F on, and metadata does not.
            if character.is_control() {
                write!(text, "\\u{:04x}", u32::from(character)).expect("memory accepts all writes");
            } else {
                text.push(character);
            }
        }
        text
    }
}
