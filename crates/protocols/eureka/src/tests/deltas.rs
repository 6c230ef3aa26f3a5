//! Deltas keep the cache of a client equal to the catalog.

use std::collections::BTreeMap;

use proptest::{collection::vec, prelude::*, sample::select};
use quorate_model::{InstanceChange, Liveness};

use super::*;
use crate::{
    follower::apply,
    history::{CHANGES_MAX, REMOVAL_RETENTION, REMOVALS_LEN_MAX, RETENTION},
    listing::DELTA_LEN_MAX,
    repairs::Repair,
};

const FULL_DELTA: Subject = Subject::Delta(Some(Repair::FullDelta));

/// The instances of a client, by application and id.
type Cache = BTreeMap<String, Value>;

fn merge(cache: &mut Cache, response: &Value) {
    for instance in instances(response) {
        let (name, mut instance) = (
            format!("{} {}", instance["app"], instance["instanceId"]),
            instance.clone(),
        );
        if instance["actionType"].take() == "DELETED" {
            cache.remove(&name);
        } else {
            cache.insert(name, instance);
        }
    }
}

fn hash(cache: &Cache) -> String {
    let counts =
        ["OUT_OF_SERVICE", "UP"].map(
            |status| match cache.values().filter(|it| it["status"] == status).count() {
                0 => String::new(),
                count => format!("{status}_{count}_"),
            },
        );
    counts.concat()
}

/// The next value of an instance: absent, lapsed, draining, or with a weight.
fn version(service: &str, id: &str, kind: u16) -> Option<ResolvedInstance> {
    let instance = native(service, id, |parts| parts.weight = quorate_model::Weight::new(kind));
    let mut resolved = ResolvedInstance::without_overrides(instance);
    match kind {
        0 => return None,
        1 => resolved.standing.liveness = Liveness::Lapsed,
        2 => resolved.standing.availability = Availability::Draining,
        _ => {}
    }
    Some(resolved)
}

fn fetch_xml(catalog: &Catalog, subject: Subject, readable: &ReadableServices) -> String {
    let (format, is_compressed) = (Format::Xml, false);
    encode(catalog, subject, readable, Encoding { format, is_compressed })
}

/// The texts of the elements with a name.
fn texts<'a>(xml: &'a str, name: &str) -> Vec<&'a str> {
    let text = |rest: &'a str| rest.split_once('<').unwrap().0;
    xml.split(&format!("<{name}>")).skip(1).map(text).collect()
}

fn add_and_remove(catalog: &mut Catalog, instance: Instance) {
    let instance = Some(ResolvedInstance::without_overrides(instance));
    for (before, after) in [(None, instance.clone()), (instance, None)] {
        apply(catalog, &InstanceChange { before, after }, Duration::ZERO);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// The names include several that clients cannot distinguish.
    #[test]
    fn client_that_applies_deltas_has_the_readable_catalog_and_its_hash(
        rounds in vec(vec((select(&["shop", "Shop", "cart"][..]), select(&["a", "b"][..]), 0..5_u16), 0..5), 1..12),
        pattern in select(&["default/*", "default/Shop", "default/s*"][..]),
    ) {
        let readable = ReadableServices::matching([pattern.parse().unwrap()]);
        let (mut catalog, mut state, mut cache) = (Catalog::default(), BTreeMap::new(), Cache::new());
        for (round, changes) in (0..).zip(rounds) {
            let now = RETENTION / 2 * round;
            for (service, id, kind) in changes {
                let after = version(service, id, kind);
                let before = state.insert((service, id), after.clone()).flatten();
                apply(&mut catalog, &InstanceChange { before, after }, now);
            }
            catalog.expire(now);
            let (delta, mut whole) = (fetch(&catalog, DELTA, &readable), Cache::new());
            merge(&mut cache, &delta);
            merge(&mut whole, &fetch(&catalog, Subject::Applications, &readable));
            prop_assert_eq!(&cache, &whole);
            prop_assert_eq!(&delta["apps__hashcode"], &json!(hash(&cache)));
            prop_assert!(pattern == "default/*" || instances(&delta).all(|it| it["app"] == "SHOP"));
        }
    }
}

#[test]
fn removal_has_the_last_data_and_precedes_the_successor_until_it_expires() {
    let (old, new, all) = (version("shop", "b", 3), version("shop", "a", 4), &ReadableServices::All);
    let mut catalog = Catalog::default();
    for (before, after) in [(None, old.clone()), (None, new), (old, None)] {
        apply(&mut catalog, &InstanceChange { before, after }, Duration::ZERO);
    }
    catalog.expire(RETENTION / 2);
    let delta = fetch(&catalog, DELTA, all);
    let rows = instances(&delta).map(|it| json!([it["actionType"], it["instanceId"], it["hostName"]]));
    let expected = [json!(["DELETED", "b", "10.0.0.2"]), json!(["ADDED", "a", "10.0.0.2"])];
    assert_eq!(rows.collect::<Vec<_>>(), expected);
    let version = catalog.version;
    catalog.expire(RETENTION);
    assert!(catalog.version > version, "cached deltas are outdated");
    assert_eq!(fetch(&catalog, DELTA, all)["application"], json!([]));
    let forced = fetch(&catalog, Subject::Delta(Some(Repair::Refresh)), all);
    assert_eq!(forced["apps__hashcode"], "UP_1_REFRESH_1_");
}

#[test]
fn deltas_repair_caches_while_recent_changes_are_missing() {
    let mut catalog = catalog((0..CHANGES_MAX).map(|id| native("shop", &id.to_string(), |_| ())));
    let shop = ReadableServices::matching(["default/shop".parse().unwrap()]);
    assert!(catalog.history.is_complete());
    add_and_remove(&mut catalog, native("shop", "last", |_| ()));
    assert!(catalog.history.changes().count() <= CHANGES_MAX);
    assert_eq!(fetch(&catalog, DELTA, &shop)["apps__hashcode"], "UP_16384_REFRESH_1_");
    assert_eq!(
        fetch_xml(&catalog, DELTA, &shop),
        fetch_xml(&catalog, FULL_DELTA, &shop)
    );
    catalog.expire(RETENTION);
    assert_eq!(fetch(&catalog, DELTA, &shop)["apps__hashcode"], "UP_16384_");
}

#[test]
fn long_removals_force_a_refresh_and_leave_a_full_delta_short() {
    let metadata = quorate_model::Metadata::parse([("text", &*"a".repeat(8_000))]).unwrap();
    let mut catalog = catalog([native("shop", "1", |_| ())]);
    for id in 0..DELTA_LEN_MAX / 8_000 {
        let removed = native("cart", &id.to_string(), |parts| parts.metadata = metadata.clone());
        add_and_remove(&mut catalog, removed);
    }
    let delta = fetch(&catalog, DELTA, &ReadableServices::All);
    assert_eq!(delta["apps__hashcode"], "UP_1_REFRESH_1_");
    assert_eq!(instances(&delta).count(), 0);

    let full = fetch_xml(&catalog, FULL_DELTA, &ReadableServices::All);
    assert_eq!(texts(&full, "apps__hashcode"), ["UP_1_"]);
    let (ids, newest) = (texts(&full, "instanceId"), (DELTA_LEN_MAX / 8_000 - 1).to_string());
    assert!(ids.contains(&&*newest) && !ids.contains(&"0"));
    assert!(full.len() < REMOVALS_LEN_MAX / 4, "{}", full.len());
}

#[test]
fn removal_follows_a_successor_at_another_endpoint() {
    let mut catalog = Catalog::default();
    add_and_remove(&mut catalog, native("shop", "old", |_| ()));
    let new = native("shop", "new", |parts| {
        parts.endpoints = endpoint("10.0.0.3", 80, "").into();
    });
    let (before, after) = (None, Some(ResolvedInstance::without_overrides(new)));
    apply(&mut catalog, &InstanceChange { before, after }, Duration::ZERO);
    let delta = fetch(&catalog, DELTA, &ReadableServices::All);
    let actions: Vec<_> = instances(&delta).map(|it| &it["actionType"]).collect();
    assert_eq!(actions, ["ADDED", "DELETED"]);
}

#[test]
fn full_delta_has_the_true_hash_with_all_readable_instances_and_their_earlier_removals() {
    let mut catalog = catalog([native("shop", "kept", |_| ()), native("secret", "kept", |_| ())]);
    for (service, id) in [("shop", "removed"), ("shop", "returned"), ("secret", "removed")] {
        add_and_remove(&mut catalog, native(service, id, |_| ()));
    }
    catalog.expire(RETENTION);
    catalog.put(version("shop", "returned", 3).unwrap(), Some(RETENTION));
    let readable = ReadableServices::matching(["default/shop".parse().unwrap()]);
    let [recent, full] = [DELTA, FULL_DELTA].map(|subject| fetch_xml(&catalog, subject, &readable));
    assert_eq!(texts(&recent, "instanceId"), ["returned"]);
    assert_eq!(texts(&full, "instanceId"), ["removed", "kept", "returned"]);
    assert_eq!(texts(&full, "actionType"), ["DELETED", "MODIFIED", "MODIFIED"]);
    assert_eq!(texts(&full, "apps__hashcode"), ["UP_2_"]);
    assert_ne!(texts(&full, "versions__delta"), texts(&recent, "versions__delta"));
}

#[test]
fn removal_leaves_deltas_first_and_full_deltas_later() {
    let mut catalog = Catalog::default();
    add_and_remove(&mut catalog, native("shop", "a", |_| ()));
    for (now, count, removal) in [(RETENTION, 1, None), (REMOVAL_RETENTION, 0, Some(Duration::ZERO))] {
        let version = catalog.version;
        catalog.expire(now);
        assert!(catalog.version > version, "cached deltas are outdated");
        assert_eq!(catalog.history.removals().count(), count);
        let gaps = catalog.history.gaps;
        assert_eq!(gaps.application, Some(Duration::ZERO));
        assert_eq!((gaps.change, gaps.removal), (Some(Duration::ZERO), removal));
    }
}
