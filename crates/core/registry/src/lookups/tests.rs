//! Tests of the limits and the pages of the tables of lookups.

use quorate_model::{PageRequest, ReadableServices};
use quorate_peers::{CallerQuery, CallerRecords};
use quorate_state::State;

use super::*;
use crate::testing::ManualClock;

fn lookup(service: &str, client: Option<&str>) -> Lookup {
    Lookup {
        scope: WatchScope::Service(ServiceKey {
            namespace: "default".parse().unwrap(),
            service: service.parse().unwrap(),
        }),
        api: "grpc",
        address: Some([10, 0, 0, 1].into()),
        token: None,
        client: client.map(|client| client.parse().unwrap()),
        versions: Versions::Any,
    }
}

fn is_real(scope: &WatchScope) -> bool {
    matches!(scope, WatchScope::Service(key) if key.service.as_str().starts_with("real"))
}

fn start() -> (Lookups, Arc<ManualClock>) {
    let clock = Arc::new(ManualClock::default());
    (Lookups::new(clock.clone()), clock)
}

fn find(lookups: &Lookups, wanted: &Lookup) -> Option<Counted> {
    lookups.list(|other| other == wanted).pop()
}

#[test]
fn invented_services_displace_no_caller_of_an_existing_one() {
    let (lookups, clock) = start();
    lookups.count(lookup("real", Some("shop")), is_real);
    lookups.count(lookup("appears", Some("shop")), is_real);
    clock.advance(Duration::from_secs(1));
    let appeared = lookup("appears", None).scope;
    for number in 0..10 * MISSING_MAX {
        lookups.count(lookup(&format!("n{number}"), None), |scope| *scope == appeared);
    }
    assert!(find(&lookups, &lookup("real", Some("shop"))).is_some());
    assert!(find(&lookups, &lookup("appears", Some("shop"))).is_some());
    assert!(!lookups.observation(false).has_dropped);
    assert!(lookups.observation(true).has_dropped);
    let tables = lookups.tables();
    assert!(tables.missing.records.capacity() <= 4 * MISSING_MAX);
    assert_eq!((tables.existing.records.len(), tables.totals.len()), (2, 2));
}

#[test]
fn invented_client_ids_of_an_address_share_a_record() {
    let (lookups, _) = start();
    for number in 0..2 * EXISTING_MAX {
        lookups.count(lookup("real", Some(&format!("c{number}"))), is_real);
    }
    assert_eq!(lookups.tables().existing.records.len(), LABELLED_PER_ADDRESS_MAX + 1);
    assert!(find(&lookups, &lookup("real", Some("c0"))).is_some());
    let shared = Lookup {
        versions: Versions::Unknown,
        ..lookup("real", None)
    };
    let count = find(&lookups, &shared).unwrap().count;
    assert_eq!(count, (2 * EXISTING_MAX - LABELLED_PER_ADDRESS_MAX) as u64);
    assert_eq!(lookups.total(shared.service().unwrap()), 2 * EXISTING_MAX as u64);
}

#[test]
fn full_table_drops_idle_callers_first_and_shortens_the_observation() {
    let (lookups, clock) = start();
    let watching = lookups.watch(lookup("real-watched", None), is_real);
    lookups.count(lookup("real-idle", None), is_real);
    clock.advance(Duration::from_secs(10));
    for number in 0..EXISTING_MAX {
        lookups.count(lookup(&format!("real{number}"), None), is_real);
    }
    clock.advance(Duration::from_secs(5));
    assert!(find(&lookups, &lookup("real-idle", None)).is_none());
    assert_eq!(find(&lookups, &lookup("real-watched", None)).unwrap().idle, None);
    let observation = lookups.observation(false);
    assert_eq!((observation.duration.as_secs(), observation.has_dropped), (5, true));
    drop(watching);
    clock.advance(Duration::from_secs(2));
    let idle = find(&lookups, &lookup("real-watched", None)).unwrap().idle;
    assert_eq!(idle, Some(Duration::from_secs(2)));
}

fn page(lookups: &Lookups, size: usize, after: Option<u64>) -> CallerRecords {
    let query = CallerQuery {
        namespace: "default".parse().unwrap(),
        service: None,
        page: PageRequest::new(size, after),
    };
    lookups.page(&query, &ReadableServices::All, &State::default())
}

#[test]
fn merged_pages_contain_each_caller_once_with_the_lookups_of_all_members() {
    let members = [start().0, start().0, start().0];
    // The first member has all services, the second member half of them, and the third member none.
    for (member, step) in members.iter().zip([1, 2]) {
        for number in (0..10).step_by(step) {
            member.count(lookup(&format!("s{number}"), None), is_real);
        }
    }
    let expected: Vec<_> = (0..10).map(|it| (format!("s{it}"), 2 - it % 2)).collect();
    for size in 1..=11 {
        let (mut listed, mut after) = (Vec::new(), None);
        loop {
            let mut merged = Page::new(size);
            for own in members.iter().map(|member| page(member, size, after)) {
                merged.add(own.records, own.has_more);
            }
            after = merged.next();
            let before = listed.len();
            listed.extend(merged.into_records().map(|record| match record.scope {
                WatchScope::Service(key) => (key.service.to_string(), record.lookups),
                scope @ (WatchScope::Prefix(..) | WatchScope::Namespace(_)) => panic!("{scope:?}"),
            }));
            assert_eq!(listed.len(), (before + size).min(10), "size {size}");
            if after.is_none() {
                break;
            }
        }
        listed.sort();
        assert_eq!(listed, expected, "size {size}");
    }
}

#[test]
fn position_of_a_caller_is_the_same_in_all_releases() {
    let (lookups, _) = start();
    lookups.count(lookup("real", Some("shop")), is_real);
    assert_eq!(page(&lookups, 1, None).records[0].position, 0xecc3_66ff_5515_2382);
}

#[test]
fn caller_that_fills_a_table_displaces_only_its_own_records() {
    let (lookups, _) = start();
    let other = Lookup {
        token: Some(TokenId::from_random(1)),
        ..lookup("gone", None)
    };
    lookups.count(other.clone(), is_real);
    for number in 0..2 * MISSING_MAX {
        lookups.count(lookup(&format!("n{number}"), None), is_real);
    }
    assert_eq!(find(&lookups, &other).unwrap().count, 1);
    assert!(find(&lookups, &lookup("n0", None)).is_none());
}

#[test]
fn several_callers_that_fill_a_table_displace_only_their_own_records() {
    let (lookups, _) = start();
    let of = |host: u8, number: usize| Lookup {
        address: Some([10, 0, 0, host].into()),
        ..lookup(&format!("n{number}"), None)
    };
    for number in 0..500 {
        lookups.count(of(1, number), is_real);
    }
    for number in 0..MISSING_MAX {
        lookups.count(of(2, number), is_real);
        lookups.count(of(3, number), is_real);
    }
    let address = of(1, 0).address;
    assert_eq!(lookups.list(|it| it.address == address).len(), 500);
    assert!(find(&lookups, &of(2, 0)).is_none());
}
