//! Tests of bounded reads and of reads at a revision.

use quorate_model::LogIndex;

use super::*;

const EPOCH: u64 = 5;

fn bounded(ms: u64) -> Consistency {
    Consistency::Bounded {
        max_staleness: MaxStaleness::from_ms(ms).unwrap(),
    }
}

fn at_least(revision: u64) -> Consistency {
    Consistency::AtLeast {
        epoch: Some(Epoch::new(EPOCH)),
        revision: Revision::new(revision),
    }
}

/// A member of a bootstrapped cluster that has applied its whole log.
fn set_up() -> (
    ScriptedConsensus,
    mpsc::UnboundedReceiver<ReadIndexRequest>,
    Reader<ScriptedConsensus>,
    Arc<TokioClock>,
) {
    let (script, requests) = ScriptedConsensus::new(Some(2));
    script.bootstrap(EPOCH);
    script.set_applied(100);
    let clock = Arc::new(TokioClock::default());
    let reader = reader(&script, Arc::clone(&clock) as Arc<dyn Clock>);
    (script, requests, reader, clock)
}

/// Responds to each request for a read index after `delay`.
async fn lead(requests: &mut mpsc::UnboundedReceiver<ReadIndexRequest>, delay: Duration, index: u64) {
    while let Some(request) = requests.recv().await {
        tokio::time::sleep(delay).await;
        request.respond(Ok(index));
    }
}

/// Waits for `read` while the leader responds.
async fn led<T>(
    read: impl Future<Output = T>,
    requests: &mut mpsc::UnboundedReceiver<ReadIndexRequest>,
    delay: Duration,
    index: u64,
) -> T {
    tokio::select! {
        value = read => value,
        () = lead(requests, delay, index) => panic!("the reader has stopped requesting read indexes"),
    }
}

#[tokio::test(start_paused = true)]
async fn bounded_read_needs_no_request_while_the_view_is_fresh() {
    let (_script, mut requests, reader, clock) = set_up();
    tokio::time::sleep(Duration::from_secs(1)).await;
    reader.freshness.note(clock.now());
    tokio::time::sleep(Duration::from_millis(100)).await;
    let view = reader.read(bounded(105), &deadline(LONG)).await.unwrap();
    assert_eq!(view.staleness, Some(Duration::from_millis(105)));
    assert!(requests.try_recv().is_err());
}

#[tokio::test(start_paused = true)]
async fn bounded_read_is_never_older_than_its_bound() {
    let (_script, mut requests, reader, _) = set_up();
    for max_ms in [11, 20, 37, 105, 106, 1_000] {
        for pause_ms in [0, 5, 10, 90, 100, 101, 950] {
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
            let limit = deadline(LONG);
            let read = reader.read(bounded(max_ms), &limit);
            let view = led(read, &mut requests, Duration::from_millis(10), 100).await.unwrap();
            let reported = view.staleness.unwrap();
            assert!(
                reported <= Duration::from_millis(max_ms),
                "{reported:?} with a bound of {max_ms} ms"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn bound_that_cannot_be_met_fails_at_the_deadline() {
    let (_script, mut requests, reader, clock) = set_up();
    let limit = deadline(LONG);
    let read = reader.read(bounded(10), &limit);
    let error = led(read, &mut requests, Duration::from_millis(10), 100)
        .await
        .unwrap_err();
    assert!(matches!(error, Error::NoQuorum { .. }), "{error}");
    assert!(clock.now() >= LONG);
}

#[tokio::test(start_paused = true)]
async fn partitioned_member_serves_stale_reads_and_fails_others_at_the_deadline() {
    let (_script, mut requests, reader, clock) = set_up();
    reader.freshness.note(clock.now());
    tokio::time::sleep(Duration::from_secs(20)).await;
    let cut_off = async {
        // A leader that does not respond.
        let mut silent = Vec::new();
        while let Some(request) = requests.recv().await {
            silent.push(request);
        }
    };
    let reads = async {
        let stale = reader.read(Consistency::Stale, &deadline(LONG)).await.unwrap();
        assert_eq!(
            stale.staleness,
            Some(Duration::from_secs(21)),
            "a stale read must report its staleness"
        );
        let view = reader.read(at_least(100), &deadline(LONG)).await.unwrap();
        assert_eq!(
            view.state.revision().get(),
            100,
            "an applied revision needs no other member"
        );
        for consistency in [bounded(20_000), at_least(101), Consistency::Linearizable] {
            let started = clock.now();
            let error = reader.read(consistency, &deadline(LONG)).await.unwrap_err();
            assert!(matches!(error, Error::NoQuorum { .. }), "{consistency:?}: {error}");
            assert!(clock.now() <= started + LONG + Duration::from_millis(1));
        }
    };
    tokio::select! {
        () = cut_off => panic!("the reader has stopped requesting read indexes"),
        () = reads => {}
    }
}

#[tokio::test(start_paused = true)]
async fn at_least_read_waits_for_its_revision() {
    let (script, mut requests, reader, _) = set_up();
    let limit = deadline(LONG);
    let mut read = Box::pin(reader.read(at_least(103), &limit));
    assert!((&mut read).now_or_never().is_none());
    requests.recv().await.unwrap().respond(Ok(110));
    for applied in [101, 102] {
        script.set_applied(applied);
        settle().await;
        assert!((&mut read).now_or_never().is_none(), "{applied}");
    }
    script.set_applied(103);
    let view = read.await.unwrap();
    assert_eq!(
        view.state.applied(),
        LogIndex::new(103),
        "the read must not wait for the commit index"
    );
}

#[tokio::test(start_paused = true)]
async fn at_least_read_needs_no_leader_when_its_revision_is_replicated() {
    let (script, _requests, reader, _) = set_up();
    script.set_leader(None);
    let limit = deadline(LONG);
    let replicate = async {
        settle().await;
        script.set_applied(200);
    };
    let (view, ()) = tokio::join!(reader.read(at_least(101), &limit), replicate);
    assert_eq!(view.unwrap().state.revision().get(), 200);
}

#[tokio::test(start_paused = true)]
async fn revision_beyond_the_commit_index_is_refused_at_once() {
    let (_script, mut requests, reader, _) = set_up();
    let limit = deadline(LONG);
    let read = reader.read(at_least(111), &limit);
    let error = led(read, &mut requests, Duration::ZERO, 110).await.unwrap_err();
    let (requested, reached) = (Revision::new(111), Revision::new(110));
    assert_eq!(error, Error::RevisionAhead { requested, reached });
}

#[tokio::test(start_paused = true)]
async fn revision_of_another_epoch_is_refused() {
    let (_script, mut requests, reader, _) = set_up();
    for revision in [1, 100, 1_000] {
        let (requested, current) = (Epoch::new(4), Epoch::new(EPOCH));
        let other = Consistency::AtLeast {
            epoch: Some(requested),
            revision: Revision::new(revision),
        };
        let error = reader.read(other, &deadline(LONG)).await.unwrap_err();
        assert_eq!(error, Error::EpochMismatch { requested, current });
    }
    let any = Consistency::AtLeast {
        epoch: None,
        revision: Revision::new(100),
    };
    reader.read(any, &deadline(LONG)).await.unwrap();
    assert!(requests.try_recv().is_err());
}

#[tokio::test(start_paused = true)]
async fn member_without_a_cluster_waits_until_it_is_bootstrapped() {
    let (script, mut requests) = ScriptedConsensus::new(Some(2));
    let reader = reader(&script, Arc::new(TokioClock::default()));
    let limit = deadline(LONG);
    let mut read = Box::pin(reader.read(at_least(3), &limit));
    assert!((&mut read).now_or_never().is_none());
    requests.recv().await.unwrap().respond(Ok(9));
    settle().await;
    assert!((&mut read).now_or_never().is_none());
    script.bootstrap(EPOCH);
    script.set_applied(9);
    assert_eq!(read.await.unwrap().state.revision().get(), 9);
}
