//! The parts of an export that only a service entry of Istio has.

use quorate_client::model::{Locality, NamespaceName, RegionName, ServiceName, Version, ZoneName};

use super::targets::Target;
use crate::{
    objects::{EntryEndpoint, EntryLabels},
    problem::{Problem, Reason},
};

/// The limit of Istio's schema.
const ENDPOINTS_MAX: usize = 4_096;

/// The name of the service in the DNS of Quorate.
pub(super) fn host(namespace: &NamespaceName, service: &ServiceName) -> String {
    if *namespace == NamespaceName::default() {
        return format!("{service}.service.quorate");
    }
    format!("{service}.service.{namespace}.ns.quorate")
}

/// Drops the targets that do not fit.
pub(super) fn limit(targets: &mut Vec<Target<'_>>, skipped: &mut Vec<Problem>) {
    if targets.len() > ENDPOINTS_MAX {
        targets.truncate(ENDPOINTS_MAX);
        let message = format!("a ServiceEntry gets only the first {ENDPOINTS_MAX} addresses, in the order of the ids");
        skipped.push(Problem::new(Reason::Limit, message));
    }
}

pub(super) fn endpoints(targets: &[Target<'_>], skipped: &mut Vec<Problem>) -> Vec<EntryEndpoint> {
    let versions = targets.iter().filter_map(|target| target.instance.spec().version());
    if let Some(version) = versions.filter(|version| !is_label_value(version)).min() {
        let message = format!("omitted versions such as {version}, which are not valid values of a label");
        skipped.push(Problem::new(Reason::InvalidValue, message));
    }
    let endpoint = |target: &Target<'_>| {
        let spec = target.instance.spec();
        let version = spec.version().filter(|version| is_label_value(version));
        EntryEndpoint {
            address: target.address.to_string(),
            ports: target
                .ports
                .iter()
                .map(|(name, number)| (name.clone(), u32::from(*number)))
                .collect(),
            weight: target.instance.weight().get().into(),
            locality: locality(spec.locality()),
            labels: version.map(|version| EntryLabels {
                version: version.to_string(),
            }),
        }
    };
    targets.iter().map(endpoint).collect()
}

/// `REGION/ZONE`, in which Istio recognizes the parts by their position.
fn locality(locality: &Locality) -> Option<String> {
    match (
        locality.region.as_ref().map(RegionName::as_str),
        locality.zone.as_ref().map(ZoneName::as_str),
    ) {
        (region, Some(zone)) => Some(format!("{}/{zone}", region.unwrap_or_default())),
        (region, None) => region.map(str::to_owned),
    }
}

fn is_label_value(version: &Version) -> bool {
    let text = version.as_str();
    let is_separator = |c: char| matches!(c, '-' | '_' | '.');
    text.len() <= 63
        && text.chars().all(|c| c.is_ascii_alphanumeric() || is_separator(c))
        && text.trim_matches(is_separator) == text
}
