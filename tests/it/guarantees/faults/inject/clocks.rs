//! Wrong wall clocks affect only the times that are displayed.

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

/// An offset of a year exceeds this time, and that of a correct clock does not.
const MOST_OF_A_YEAR: Duration = Duration::from_hours(300 * 24);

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
        wait_for_displayed_time(&session, offset).await;
        load.wait_for_acknowledged(WRITES_MIN, WRITES_TIMEOUT).await;
    }
    session.close().await.expect("the session lasts until it is closed");
    restart_in(member, ProcessEnvironment::default()).await;
    let offsets = STEPS.map(|(offset, _)| offset).join(", ");
    format!("member {number} showed the time with {offsets}")
}

async fn restart_in(member: &Member, environment: ProcessEnvironment) {
    member.set_environment(environment);
    member.restart();
    member.wait_ready().await;
}

/// Waits until the member displays the registration time of a new instance with this offset.
async fn wait_for_displayed_time(session: &Session, offset: &str) {
    let (service, id) = (service(SERVICE), id("shown"));
    eventually(EFFECT_TIMEOUT, &format!("the time is off by {offset}"), async || {
        let failed = |error: quorate_client::Error| error.to_string();
        // An existing registration would keep its time.
        session.deregister(&service, &id, None).await.map_err(failed)?;
        let registered = session.register(&service, &id, registration(parts(80))).await;
        registered.map_err(failed)?;
        let found = session.client().get_instance(&service, &id).await.map_err(failed)?;
        let shown = UNIX_EPOCH + Duration::from_millis(found.value.registered_at_ms());
        let now = now();
        let ahead = shown.duration_since(now).is_ok_and(|off| off > MOST_OF_A_YEAR);
        let behind = now.duration_since(shown).is_ok_and(|off| off > MOST_OF_A_YEAR);
        let expected = (offset == AHEAD, offset == BEHIND);
        ensure((ahead, behind) == expected, format!("{shown:?} at {now:?}"))
    })
    .await;
}

#[expect(clippy::disallowed_methods, reason = "the wall clock is what is tested")]
fn now() -> SystemTime {
    SystemTime::now()
}
