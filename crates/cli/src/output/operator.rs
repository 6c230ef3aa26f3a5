//! Overrides and service settings.

use quorate_client::{
    ClusterResponse, OverrideCleared, OverrideSet, OverrideState, Overrides, ServiceConfig, ServiceConfigured,
    VersionOverrideState,
};
use quorate_model::{
    MinAvailable, OverrideKind, OverrideTarget, ServiceName, ServiceSettings, VersionEffect, VersionTarget, Weight,
};
use serde::Serialize;

use super::{
    format::{count_text, duration_text, milliseconds, value_or_dash},
    header::HeaderView,
    propagation::{PropagationView, append_propagation},
    table::{Column, table},
    view::{Detail, View},
};

/// The output of `override set`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OverrideSetView {
    header: HeaderView,
    changed: bool,
    propagation: Option<PropagationView>,
}

/// The output of `override clear`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OverrideClearedView {
    header: HeaderView,
    existed: bool,
    propagation: Option<PropagationView>,
}

/// The output of `override list`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OverridesView {
    header: HeaderView,
    overrides: Vec<OverrideView>,
    version_overrides: Vec<OverrideView>,
}

/// An override.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct OverrideView {
    target: OverrideTargetView,
    weight: u16,
    reason: String,
    revision: u64,
    set_at_ms: u64,
    remaining_ms: Option<u64>,
    #[serde(skip)]
    shows_namespace: bool,
}

/// The target of an override: one of the fields of its subject is set, the others are `null`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct OverrideTargetView {
    namespace: String,
    service: String,
    #[serde(flatten)]
    fields: SubjectView,
    #[serde(skip)]
    kind: OverrideKind,
    #[serde(skip)]
    subject: String,
}

/// The fields of the subject. Overrides of versions are a list of their own, with other fields.
#[derive(Debug, Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
enum SubjectView {
    InstanceOrZone {
        disable: Option<InstanceTargetView>,
        weight: Option<InstanceTargetView>,
        zone_out: Option<ZoneTargetView>,
    },
    Version {
        version_disable: Option<VersionTargetView>,
        version_weight: Option<VersionTargetView>,
    },
}

/// A version of the service.
#[derive(Debug, Serialize)]
struct VersionTargetView {
    version: String,
}

/// An instance of the service.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct InstanceTargetView {
    id: String,
}

/// A zone.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct ZoneTargetView {
    zone: String,
}

/// The output of `service set`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SettingsSetView {
    header: HeaderView,
    settings: ServiceSettingsView,
    changed: bool,
    /// The instances that count towards the minimum; absent unless the command sets it.
    available: Option<u32>,
}

/// The output of `service show`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SettingsView {
    header: HeaderView,
    settings: ServiceSettingsView,
    customized: bool,
}

/// The settings of a service.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct ServiceSettingsView {
    guard_share_percent: u8,
    default_ttl_ms: u64,
    protect_minimum: u16,
    min_available: u16,
}

const OVERRIDE_COLUMNS: &[Column<OverrideView>] = &[
    Column::brief("OVERRIDE", OverrideView::effect),
    Column::wide("OVERRIDE", |current| current.target.kind.to_string()),
    Column::new("SERVICE", OverrideView::service),
    Column::new("TARGET", |current| current.target.subject.clone()),
    Column::wide("WEIGHT", |current| value_or_dash(current.new_weight())),
    Column::new("EXPIRES IN", |current| {
        value_or_dash(current.remaining_ms.map(duration_text))
    }),
    Column::new("REASON", |current| current.reason.clone()),
];

const SETTING_COLUMNS: &[Column<(&'static str, String)>] = &[
    Column::new("SETTING", |(name, _)| (*name).to_owned()),
    Column::new("VALUE", |(_, value)| value.clone()),
];

impl View for OverrideSetView {
    fn text(&self, _detail: Detail) -> String {
        let change = if self.changed { "set" } else { "unchanged" };
        let result = format!("{change}; {}", self.header.line());
        append_propagation(result, self.propagation.as_ref())
    }
}

impl View for OverrideClearedView {
    fn text(&self, _detail: Detail) -> String {
        let change = if self.existed { "cleared" } else { "not found" };
        let result = format!("{change}; {}", self.header.line());
        append_propagation(result, self.propagation.as_ref())
    }
}

impl OverridesView {
    /// Names the namespace of each override in the table.
    pub(crate) fn with_namespaces(mut self, shows_namespaces: bool) -> Self {
        for view in self.overrides.iter_mut().chain(&mut self.version_overrides) {
            view.shows_namespace = shows_namespaces;
        }
        self
    }
}

impl View for OverridesView {
    fn text(&self, detail: Detail) -> String {
        let overrides = table(
            OVERRIDE_COLUMNS,
            self.overrides.iter().chain(&self.version_overrides),
            detail,
        );
        let count = count_text((self.overrides.len() + self.version_overrides.len()) as u64, "override");
        format!("{overrides}\n\n{count}; {}", self.header.line())
    }
}

impl View for SettingsSetView {
    fn text(&self, detail: Detail) -> String {
        let change = if self.changed { "set" } else { "unchanged" };
        format!("{}\n\n{change}; {}", self.settings.text(detail), self.header.line())
    }
}

impl View for SettingsView {
    fn text(&self, detail: Detail) -> String {
        let source = if self.customized { "customized" } else { "defaults" };
        format!("{}\n\n{source}; {}", self.settings.text(detail), self.header.line())
    }
}

// === impl OverrideView ===

impl OverrideView {
    /// The kind of the override, and the weight that it sets.
    fn effect(&self) -> String {
        let kind = self.target.kind;
        self.new_weight()
            .map_or_else(|| kind.to_string(), |weight| format!("{kind} {weight}"))
    }

    fn new_weight(&self) -> Option<u16> {
        match self.target.kind {
            OverrideKind::Weight => Some(self.weight),
            OverrideKind::Disable | OverrideKind::ZoneOut => None,
        }
    }

    /// The service, or `*` if the override applies to all services of the namespace.
    fn service(&self) -> String {
        let service = self.target.service.as_str();
        let service = if service.is_empty() { "*" } else { service };
        if self.shows_namespace {
            format!("{}/{service}", self.target.namespace)
        } else {
            service.to_owned()
        }
    }
}

// === impl ServiceSettingsView ===

impl ServiceSettingsView {
    fn new(settings: ServiceSettings, min_available: MinAvailable) -> Self {
        Self {
            guard_share_percent: settings.guard_share.as_percent(),
            default_ttl_ms: settings.default_ttl.as_ms(),
            protect_minimum: settings.protect_minimum.get(),
            min_available: min_available.get(),
        }
    }

    fn text(&self, detail: Detail) -> String {
        let settings = [
            ("guard share", format!("{} %", self.guard_share_percent)),
            ("default TTL", duration_text(self.default_ttl_ms)),
            ("protected minimum", self.protect_minimum.to_string()),
            ("minimum available", self.min_available.to_string()),
        ];
        table(SETTING_COLUMNS, &settings, detail)
    }
}

impl From<&ClusterResponse<OverrideSet>> for OverrideSetView {
    fn from(response: &ClusterResponse<OverrideSet>) -> Self {
        Self {
            header: (&response.header).into(),
            changed: response.value.changed,
            propagation: response.value.propagation.as_ref().map(PropagationView::from),
        }
    }
}

impl From<&ClusterResponse<OverrideCleared>> for OverrideClearedView {
    fn from(response: &ClusterResponse<OverrideCleared>) -> Self {
        Self {
            header: (&response.header).into(),
            existed: response.value.existed,
            propagation: response.value.propagation.as_ref().map(PropagationView::from),
        }
    }
}

impl From<&ClusterResponse<Overrides>> for OverridesView {
    fn from(response: &ClusterResponse<Overrides>) -> Self {
        Self {
            header: (&response.header).into(),
            overrides: response.value.overrides.iter().map(OverrideView::from).collect(),
            version_overrides: response
                .value
                .version_overrides
                .iter()
                .map(OverrideView::from)
                .collect(),
        }
    }
}

impl From<&OverrideState> for OverrideView {
    fn from(current: &OverrideState) -> Self {
        let spec = &current.spec;
        Self {
            target: spec.target().into(),
            weight: spec.weight().map_or(0, Weight::get),
            reason: spec.reason().to_string(),
            revision: current.revision.get(),
            set_at_ms: current.set_at_ms,
            shows_namespace: false,
            remaining_ms: current.remaining.map(milliseconds),
        }
    }
}

impl From<&VersionOverrideState> for OverrideView {
    fn from(current: &VersionOverrideState) -> Self {
        let spec = &current.spec;
        Self {
            target: spec.target().into(),
            weight: spec.weight().map_or(0, Weight::get),
            reason: spec.reason().to_string(),
            revision: current.revision.get(),
            set_at_ms: current.set_at_ms,
            shows_namespace: false,
            remaining_ms: current.remaining.map(milliseconds),
        }
    }
}

impl From<&VersionTarget> for OverrideTargetView {
    fn from(target: &VersionTarget) -> Self {
        let version = |wanted| {
            (target.effect == wanted).then(|| VersionTargetView {
                version: target.version.to_string(),
            })
        };
        Self {
            namespace: target.service.namespace.to_string(),
            service: target.service.service.to_string(),
            fields: SubjectView::Version {
                version_disable: version(VersionEffect::Disable),
                version_weight: version(VersionEffect::Weight),
            },
            kind: match target.effect {
                VersionEffect::Disable => OverrideKind::Disable,
                VersionEffect::Weight => OverrideKind::Weight,
            },
            subject: format!("version {}", target.version),
        }
    }
}

impl From<&OverrideTarget> for OverrideTargetView {
    fn from(target: &OverrideTarget) -> Self {
        let kind = target.kind();
        let subject = || target.subject().to_owned();
        let instance = |wanted| (kind == wanted).then(|| InstanceTargetView { id: subject() });
        Self {
            namespace: target.namespace().to_string(),
            service: target.service().map_or_default(ServiceName::to_string),
            fields: SubjectView::InstanceOrZone {
                disable: instance(OverrideKind::Disable),
                weight: instance(OverrideKind::Weight),
                zone_out: (kind == OverrideKind::ZoneOut).then(|| ZoneTargetView { zone: subject() }),
            },
            kind,
            subject: subject(),
        }
    }
}

impl SettingsSetView {
    pub(crate) fn new(response: &ClusterResponse<ServiceConfigured>, available: Option<u32>) -> Self {
        Self {
            header: (&response.header).into(),
            settings: ServiceSettingsView::new(response.value.settings, response.value.min_available),
            available,
            changed: response.value.changed,
        }
    }
}

impl From<&ClusterResponse<ServiceConfig>> for SettingsView {
    fn from(response: &ClusterResponse<ServiceConfig>) -> Self {
        Self {
            header: (&response.header).into(),
            settings: ServiceSettingsView::new(response.value.settings, response.value.min_available),
            customized: response.value.customized,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_client::Propagation;
    use quorate_model::{InstanceKey, OverrideSpec, Revision, ServiceKey};

    use super::{super::tests::*, *};

    fn current(target: OverrideTarget, weight: Option<u16>, remaining: Option<Duration>) -> OverrideState {
        let reason = "its disk is slow".parse().unwrap();
        OverrideState {
            spec: OverrideSpec::new(target, weight.map(Weight::new), reason).unwrap(),
            revision: Revision::new(40),
            set_at_ms: 1_760_000_000_000,
            remaining,
        }
    }

    #[test]
    fn override_list_prints_targets_and_reasons() {
        let key = || InstanceKey {
            namespace: "default".parse().unwrap(),
            service: "payments".parse().unwrap(),
            id: "a".parse().unwrap(),
        };
        let zone_out = OverrideTarget::ZoneOut {
            namespace: "default".parse().unwrap(),
            service: None,
            zone: "eu-1".parse().unwrap(),
        };
        let mut list = Overrides::default();
        list.overrides = vec![
            current(zone_out, None, Some(Duration::from_millis(5_400_001))),
            current(OverrideTarget::Disable { key: key() }, None, None),
            current(OverrideTarget::Weight { key: key() }, Some(0), Some(Duration::ZERO)),
        ];
        let InstanceKey { namespace, service, .. } = key();
        let canary = VersionTarget::new(
            ServiceKey { namespace, service },
            "2.0.1".parse().unwrap(),
            VersionEffect::Weight,
        );
        let canary = OverrideSpec::new(canary, Some(Weight::new(5)), "canary".parse().unwrap()).unwrap();
        list.version_overrides = vec![VersionOverrideState::new(
            canary,
            Revision::new(41),
            1_760_000_000_000,
            None,
        )];
        check("override-list", &OverridesView::from(&response(list)));
        let pod = InstanceKey {
            id: "payments-7d9f8b6c5-x2k4q".parse().unwrap(),
            ..key()
        };
        let weight = current(
            OverrideTarget::Weight { key: pod },
            Some(10),
            Some(Duration::from_secs(3_600)),
        );
        let mut list = Overrides::default();
        list.overrides.push(weight);
        check_width(&OverridesView::from(&response(list)));
    }

    #[test]
    fn override_set_and_clear_print_their_result() {
        let set = OverrideSet {
            changed: true,
            propagation: None,
        };
        check("override-set", &OverrideSetView::from(&response(set)));
        let cleared = OverrideCleared {
            existed: true,
            propagation: None,
        };
        check("override-clear", &OverrideClearedView::from(&response(cleared)));
        let set = OverrideSet {
            changed: true,
            propagation: Some(propagation(2)),
        };
        check("override-set-wait", &OverrideSetView::from(&response(set)));
        let cleared = OverrideCleared {
            existed: true,
            propagation: Some(Propagation::default()),
        };
        check("override-clear-wait", &OverrideClearedView::from(&response(cleared)));
    }

    #[test]
    fn service_set_and_show_print_the_settings() {
        let mut set = ServiceConfigured::default();
        (set.min_available, set.changed) = (3.try_into().unwrap(), true);
        check("service-set", &SettingsSetView::new(&response(set), Some(5)));
        check("service-show", &SettingsView::from(&response(ServiceConfig::default())));
    }
}
