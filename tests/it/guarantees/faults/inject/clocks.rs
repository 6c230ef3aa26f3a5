//! One wrong wall clock is named in the status, and affects nothing else.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quorate_client::{Session, SessionOptions};
use quorate_tests::{
    Load, Member, ProcessEnvironment, WallClock, ensure, eventually, id, parts, registration, service,
};
use rand::rngs::SmallRng;

use super::{EFFECT_TIMEOUT, WRITES_MIN, WRITES_TIMEOUT, any_member};
use crate::guarantees::faults::testbed::Testbed;

/// The service of the instance that shows a member's time.
const SERVICE: &str = "clocks";

const AHEAD: &str = "+1y";
const BEHIND: &str = "-1y";
const CORRECT: &str = "+0";

/// The offsets of the wall clock, and whether the member restarts with them. Otherwise the clock jumps while it runs.
const STEPS: [(&str, bool); 5] = [
    (AHEAD, true),
    (BEHIND, false),
    (BEHIND, true),
    (AHEAD, false),
    (CORRECT, false),
];

/// More than a registration and a read take.
const DISTANCE_MAX: Duration = Duration::from_secs(600);

/// Runs a member with a wrong wall clock, in these [`STEPS`].
pub(super) async fn set_wrong_clock(testbed: &Testbed, load: &Load, rng: &mut SmallRng) -> String {
    let number = any_member(testbed, rng).await;
    let member = testbed.cluster.member(number);
    let clock = WallClock::new(testbed.cluster.files(), &format!("member-{number}"));
    let clock = clock.expect("faketime is installed");
    // The wall clock must not make a lease lapse.
    let opened = member.client().open_session(SessionOptions::default()).await;
    let session = opened.expect("a session is opened");
    for (offset, restarts) in STEPS {
        clock.set(offset);
        if restarts {
            restart_in(member, clock.environment()).await;
        }
        wait_until_named(member, offset).await;
        wait_for_correct_time(&session).await;
        load.wait_for_acknowledged(WRITES_MIN, WRITES_TIMEOUT).await;
    }
    session.close().await.expect("the session lasts until it is closed");
    restart_in(member, ProcessEnvironment::default()).await;
    let offsets = STEPS.map(|(offset, _)| offset).join(", ");
    format!("member {number} had a clock with {offsets}")
}

async fn restart_in(member: &Member, environment: ProcessEnvironment) {
    member.set_environment(environment);
    member.restart();
    member.wait_ready().await;
}

async fn wait_until_named(member: &Member, offset: &str) {
    eventually(EFFECT_TIMEOUT, &format!("the status shows {offset}"), async || {
        let status = member.client().status().await.map_err(|error| error.to_string())?;
        let problems = status.value.problems;
        let has = |text| {
            problems
                .iter()
                .any(|it| it.kind == "wrong-clock" && it.message.contains(text))
        };
        let expected = (offset == AHEAD, offset == BEHIND);
        ensure(
            (has("days ahead"), has("days behind")) == expected,
            format!("{problems:?}"),
        )
    })
    .await;
}

/// Waits until the member stores the real time for a new instance.
async fn wait_for_correct_time(session: &Session) {
    let (service, id) = (service(SERVICE), id("shown"));
    eventually(EFFECT_TIMEOUT, "the time is correct", async || {
        let failed = |error: quorate_client::Error| error.to_string();
        // An existing registration would keep its time.
        session.deregister(&service, &id, None).await.map_err(failed)?;
        let registered = session.register(&service, &id, registration(parts(80))).await;
        registered.map_err(failed)?;
        let found = session.client().get_instance(&service, &id).await.map_err(failed)?;
        let shown = UNIX_EPOCH + Duration::from_millis(found.value.registered_at_ms());
        let now = now();
        let distance = shown.duration_since(now).unwrap_or_else(|earlier| earlier.duration());
        ensure(distance < DISTANCE_MAX, format!("{shown:?} at {now:?}"))
    })
    .await;
}

#[expect(clippy::disallowed_methods, reason = "the wall clock is what is tested")]
fn now() -> SystemTime {
    SystemTime::now()
}
