//! The backend `consul` of `tofu`, which splits a large state after a refusal.

use std::fs;

use quorate_tests::seed;
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};

use super::{file, site::Site};

/// The lengths of successive states: one value, above the limit of a value, above that of a request, many pieces, and
/// one value again.
const STATE_LENS: [usize; 5] = [1_000, 600_000, 1_000_000, 6_000_000, 1_000];

#[tokio::test]
#[ignore = "long: clients"]
async fn large_states_are_saved_with_and_without_gzip_and_locking() {
    let Some(site) = Site::start(&["tofu"], &["key-write default/terraform/*"]).await else {
        return;
    };
    let mut random = SmallRng::seed_from_u64(seed());
    let [mut writer, mut reader] = site.hosts();
    for (gzip, lock) in [(false, false), (false, true), (true, false), (true, true)] {
        let path = format!("terraform/{gzip}-{lock}");
        let settings = format!("path = {path:?}\ngzip = {gzip}\nlock = {lock}\n");
        for host in site.hosts() {
            fs::copy(file("main.tf"), host.directory.join("main.tf")).unwrap();
            fs::write(host.directory.join("backend.hcl"), &settings).unwrap();
            let init = ["init", "-reconfigure", "-backend-config=backend.hcl"];
            host.run("tofu", &init).await;
        }
        for len in STATE_LENS {
            // Random letters stay large when they are compressed.
            let payload: String = (0..len).map(|_| char::from(random.random_range(b'a'..=b'z'))).collect();
            fs::write(writer.directory.join("payload"), &payload).unwrap();
            writer.run("tofu", &["apply", "-auto-approve", "-no-color"]).await;
            let state = reader.run("tofu", &["state", "pull"]).await;
            assert!(state.contains(&payload), "{path}: the state of {len} bytes differs");
            (writer, reader) = (reader, writer);
        }
        let left = site.consul.get(&format!("/v1/kv/{path}/?keys")).await;
        assert_eq!(left.status, 404, "pieces or locks are left: {left:?}");
    }
}
