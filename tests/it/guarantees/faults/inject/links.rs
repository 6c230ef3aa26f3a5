//! Connections that are disturbed by the proxies between their ends.

use std::time::Duration;

use quorate_tests::{Cut, Direction, Load, Proxy, ProxyStats, TrafficMode, ensure, eventually};
use rand::{RngExt as _, rngs::SmallRng};

use super::{EFFECT_TIMEOUT, WRITES_MIN, WRITES_TIMEOUT, any_member, hold_fault, random_duration};
use crate::guarantees::faults::{
    kind::{ConnectionFault, ConnectionKind},
    testbed::Testbed,
};

/// Disturbs connections for a while.
pub(super) async fn disturb_connections(
    testbed: &Testbed,
    load: &Load,
    kind: ConnectionKind,
    fault: ConnectionFault,
    rng: &mut SmallRng,
) -> String {
    let number = any_member(testbed, rng).await;
    let (all, one) = (testbed.proxies(kind), [testbed.proxy(kind, number)]);
    let held = random_duration(rng, 1_000, 4_000);
    match fault {
        ConnectionFault::Delayed => {
            let delay = random_duration(rng, 50, 500);
            let seen = forward_in_mode(&all, TrafficMode::Delayed(delay), held, |effects| effects.delayed).await;
            format!("{seen} chunks were delayed by {delay:?}")
        }
        ConnectionFault::Throttled => {
            let bytes_per_s = rng.random_range(20_000..=100_000);
            let paced = TrafficMode::Throttled { bytes_per_s };
            let seen = forward_in_mode(&all, paced, held, |effects| effects.throttled).await;
            format!("{seen} chunks passed at {bytes_per_s} bytes/s")
        }
        ConnectionFault::BlackHole => {
            let seen = forward_in_mode(&one, TrafficMode::BlackHole, held, |effects| effects.held).await;
            format!("{seen} chunks from and to member {number} were held back")
        }
        ConnectionFault::Reset => {
            let bytes = rng.random_range(1..=2_000);
            let before = sum(&all, |effects| effects.resets);
            for proxy in &all {
                proxy.set(Direction::ToClient, TrafficMode::ResetAfter { bytes });
            }
            let seen = wait_for_increase(&all, before, |effects| effects.resets).await;
            heal(&all);
            format!("{seen} connections were reset after {bytes} bytes of responses")
        }
        ConnectionFault::HalfOpen => {
            let before = sum(&one, |effects| effects.half_open);
            one[0].cut(Cut::HalfOpen);
            let seen = wait_for_increase(&one, before, |effects| effects.half_open).await;
            load.wait_for_acknowledged(WRITES_MIN, WRITES_TIMEOUT).await;
            format!("{seen} connections to member {number} were left half-open")
        }
        ConnectionFault::NotAccepted => {
            let before = sum(&one, |effects| effects.resets);
            one[0].stop_accepting();
            one[0].cut(Cut::Reset);
            let seen = wait_for_increase(&one, before, |effects| effects.resets).await;
            hold_fault(held).await;
            let taken = one[0].stats().connections;
            heal(&one);
            format!("{seen} connections to member {number} were reset, and none accepted after {taken}")
        }
    }
}

/// Forwards data in this mode for a time, and until it has had an effect. Returns how often it had.
async fn forward_in_mode(
    proxies: &[&Proxy],
    mode: TrafficMode,
    held: Duration,
    count: impl Fn(&ProxyStats) -> u64,
) -> u64 {
    let before = sum(proxies, &count);
    for proxy in proxies {
        proxy.set_both(mode);
    }
    tokio::join!(hold_fault(held), wait_for_increase(proxies, before, &count));
    heal(proxies);
    sum(proxies, &count) - before
}

/// Waits until the count increases, and returns by how much.
async fn wait_for_increase(proxies: &[&Proxy], before: u64, count: impl Fn(&ProxyStats) -> u64) -> u64 {
    eventually(EFFECT_TIMEOUT, "the fault has an effect", async || {
        let seen = sum(proxies, &count) - before;
        ensure(seen > 0, "no effect yet").map(|()| seen)
    })
    .await
}

fn sum(proxies: &[&Proxy], count: impl Fn(&ProxyStats) -> u64) -> u64 {
    proxies.iter().map(|proxy| count(&proxy.stats())).sum()
}

fn heal(proxies: &[&Proxy]) {
    for proxy in proxies {
        proxy.heal();
    }
}
