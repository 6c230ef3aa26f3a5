//! A member that reports readiness accepts requests.

use std::time::Duration;

use quorate_tests::{Cluster, READY_WITHIN};
use tokio::time::{sleep, timeout};

use crate::http::client::HttpApi;

/// Enough for the leader to report the link to a stopped member as down.
const DOWNTIME: Duration = Duration::from_millis(2_500);

/// Much shorter than the time between two tests of a link.
const PAUSE: Duration = Duration::from_millis(10);

#[tokio::test]
#[ignore = "long: clusters"]
async fn restarted_follower_serves_linearizable_reads_as_soon_as_it_is_ready() {
    let cluster = Cluster::start(3).await;
    for _ in 0..5 {
        let follower = cluster.member(cluster.leader().await.number() % 3 + 1);
        follower.terminate().await;
        sleep(DOWNTIME).await;
        follower.start();
        let http = HttpApi::of(follower);
        http.wait_listening(READY_WITHIN).await;
        let readiness = async {
            while http.get("/readyz").await.status != 200 {
                sleep(PAUSE).await;
            }
        };
        timeout(READY_WITHIN, readiness).await.expect("the member gets ready");
        for _ in 0..30 {
            http.get("/v1/services?consistency=linearizable").await.ok();
            sleep(PAUSE).await;
        }
    }
}
