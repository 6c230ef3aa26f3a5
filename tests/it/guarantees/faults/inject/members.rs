//! Members that are lost for good.

use quorate_tests::{Load, SETTLED_WITHIN, ensure, eventually};
use rand::rngs::SmallRng;

use super::{WRITES_MIN, WRITES_TIMEOUT, any_member};
use crate::guarantees::faults::testbed::Testbed;

/// A member dies for good, and a new node replaces it.
pub(super) async fn replace(testbed: &mut Testbed, load: &Load, rng: &mut SmallRng) -> String {
    let dead = any_member(testbed, rng).await;
    testbed.cluster.member(dead).kill();
    load.wait_for_acknowledged(WRITES_MIN, WRITES_TIMEOUT).await;
    let through = testbed.cluster.leader().await.addresses().peer;
    let flags = [format!("--join={through}"), format!("--replace={dead}")];
    let joined = testbed.add(&flags).wait_ready().await;
    testbed.forget(dead);
    let new = joined.header.member_id.get();
    eventually(SETTLED_WITHIN, "the dead member is replaced", async || {
        let listed = testbed.cluster.client().list_members().await;
        let listed = listed.map_err(|error| error.to_string())?.value;
        let ids: Vec<u64> = listed.members.iter().map(|member| member.id.get()).collect();
        let done = !listed.changing && ids.contains(&new) && !ids.contains(&dead);
        ensure(done, format!("{listed:?}"))
    })
    .await;
    format!("member {new} replaced member {dead}")
}
