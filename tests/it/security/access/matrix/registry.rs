//! The expected results of the registry, leases and watches.

use quorate_proto::registry as reg;

use super::{ADDRESS, Effect, Objects, Row, SERVICE, objects::registration, reads, responds, row, shows};

#[expect(clippy::too_many_lines, reason = "a table")]
pub(super) fn registry_rows() -> Vec<Row> {
    let (read, register): (&[_], &[_]) = (&["read default/payments"], &["register default/payments"]);
    let (service, id) = (SERVICE.to_owned(), "one".to_owned());
    let namespace = String::new();
    let among = reg::ResolveRequest {
        service: service.clone(),
        include: reg::Include::All.into(),
        ..reg::ResolveRequest::default()
    };
    vec![
        row(
            "registry.v1.Registry/Register",
            register,
            ".......x",
            Effect::Writes,
            registration("new", 0),
        ),
        row(
            "registry.v1.Registry/Update",
            register,
            ".......x",
            Effect::Writes,
            reg::UpdateRequest {
                service: service.clone(),
                id: id.clone(),
                version: Some("2.0.0".to_owned()),
                ..reg::UpdateRequest::default()
            },
        ),
        row(
            "registry.v1.Registry/SetAvailability",
            &["operate default/payments"],
            ".......x",
            Effect::Writes,
            reg::SetAvailabilityRequest {
                service: service.clone(),
                id: id.clone(),
                availability: reg::Availability::Disabled.into(),
                ..reg::SetAvailabilityRequest::default()
            },
        ),
        row(
            "registry.v1.Registry/ReportCheck",
            register,
            ".......x",
            Effect::Writes,
            reg::ReportCheckRequest {
                service: service.clone(),
                id: id.clone(),
                check: "works".to_owned(),
                health: reg::Health::Warning.into(),
                ..reg::ReportCheckRequest::default()
            },
        ),
        row(
            "registry.v1.Registry/WriteBatch",
            register,
            ".......x",
            Effect::Writes,
            reg::WriteBatchRequest {
                items: vec![reg::write_batch_request::Item {
                    write: Some(reg::write_batch_request::item::Write::Register(registration(
                        "batch", 0,
                    ))),
                }],
                key: None,
                atomic: false,
            },
        ),
        row(
            "registry.v1.Registry/GetInstance",
            read,
            "......xx",
            shows(ADDRESS),
            reg::GetInstanceRequest {
                service: service.clone(),
                id: id.clone(),
                ..reg::GetInstanceRequest::default()
            },
        ),
        row(
            "registry.v1.Registry/Resolve",
            read,
            "......xx",
            shows(ADDRESS),
            among.clone(),
        ),
        row(
            "registry.v1.Registry/ExplainResolve",
            read,
            "......xx",
            shows(ADDRESS),
            among.clone(),
        ),
        row(
            "registry.v1.Registry/Pick",
            read,
            "......xx",
            shows(ADDRESS),
            reg::PickRequest {
                among: Some(among),
                ..reg::PickRequest::default()
            },
        ),
        row(
            "registry.v1.Registry/ListServices",
            read,
            "......xx",
            shows(SERVICE),
            reg::ListServicesRequest::default(),
        ),
        row(
            "registry.v1.Registry/ListNamespaces",
            read,
            "......xx",
            shows("default"),
            reg::ListNamespacesRequest::default(),
        ),
        row(
            "registry.v1.Registry/FindInstances",
            read,
            "......xx",
            shows(ADDRESS),
            reg::FindInstancesRequest::default(),
        ),
        row(
            "registry.v1.Registry/ListInstances",
            read,
            "......xx",
            shows(ADDRESS),
            reg::ListInstancesRequest {
                service: service.clone(),
                ..reg::ListInstancesRequest::default()
            },
        ),
        row(
            "registry.v1.Registry/Deregister",
            register,
            ".......x",
            Effect::Writes,
            reg::DeregisterRequest {
                namespace,
                service: service.clone(),
                id,
                ..reg::DeregisterRequest::default()
            },
        ),
        row(
            "registry.v1.Watches/Watch",
            read,
            "......xx",
            shows(ADDRESS),
            reg::WatchRequest {
                request: Some(reg::watch_request::Request::Subscribe(reg::watch_request::Subscribe {
                    subscription_id: 1,
                    scope: Some(reg::watch_request::subscribe::Scope::Service(service)),
                    filter: Some(reg::WatchFilter {
                        include: reg::Include::All.into(),
                        ..reg::WatchFilter::default()
                    }),
                    ..reg::watch_request::Subscribe::default()
                })),
            },
        ),
    ]
}

#[expect(clippy::too_many_lines, reason = "a table")]
pub(super) fn lease_rows(objects: &Objects) -> Vec<Row> {
    let (read, register): (&[_], &[_]) = (&["read default/payments"], &["register default/payments"]);
    let lease_ids = vec![objects.lease];
    vec![
        row(
            "registry.v1.Leases/GrantLease",
            register,
            "....xx.x",
            // A repeated request returns the same lease.
            responds(),
            reg::GrantLeaseRequest {
                owner: "anyone".to_owned(),
                incarnation: 1,
                ttl_ms: 86_400_000,
                ..reg::GrantLeaseRequest::default()
            },
        ),
        row(
            "registry.v1.Leases/GrantLease",
            register,
            // The callers have no pattern in common, so none gets the lease of another.
            "....xx.x",
            super::grants_new_lease(),
            reg::GrantLeaseRequest {
                incarnation: 2,
                ttl_ms: 86_400_000,
                ..reg::GrantLeaseRequest::default()
            },
        ),
        row(
            "registry.v1.Leases/GrantUnguardedLease",
            register,
            // The same holds although a repeated request is no log entry.
            "....xx.x",
            super::grants_new_lease(),
            reg::GrantLeaseRequest {
                incarnation: 3,
                ttl_ms: 86_400_000,
                ..reg::GrantLeaseRequest::default()
            },
        ),
        row(
            "registry.v1.Leases/KeepAlive",
            read,
            "....xxxx",
            reads(|message| message["renewed"][0]["ttlMs"].as_u64() > Some(0)),
            reg::KeepAliveRequest {
                frame: 1,
                lease_ids: lease_ids.clone(),
                loads: Vec::new(),
            },
        ),
        row(
            "registry.v1.Leases/ReportDenial",
            read,
            "xxxxxxxx",
            responds(),
            reg::ReportDenialRequest {
                owner: "owner-of-payments".to_owned(),
                secret: "0".repeat(32),
                stops: false,
                lease_id: 0,
            },
        ),
        row(
            "registry.v1.Leases/Renew",
            read,
            "....xxxx",
            responds(),
            reg::RenewRequest {
                lease_ids,
                loads: Vec::new(),
            },
        ),
        row(
            "registry.v1.Leases/GetLease",
            read,
            "......xx",
            shows("owner-of-payments"),
            reg::GetLeaseRequest {
                lease_id: objects.lease,
                consistency: None,
            },
        ),
        row(
            "registry.v1.Leases/ListLeases",
            &["cluster-read"],
            ".......x",
            shows("owner-of-payments"),
            reg::ListLeasesRequest::default(),
        ),
        row(
            "registry.v1.Leases/RevokeLease",
            register,
            ".......x",
            Effect::Writes,
            reg::RevokeLeaseRequest {
                lease_id: objects.doomed_lease,
            },
        ),
    ]
}
