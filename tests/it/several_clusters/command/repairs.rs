//! Comparisons of a mirror: in several namespaces, after drains that it has missed, and with an emptied target.

use quorate_model::{Availability, CopyChange, Origin};
use quorate_tests::{Cluster, Process, SETTLED_WITHIN, ensure, eventually, id, service};

use super::{instances, pull, register, start, stop, words};

#[tokio::test]
#[ignore = "long: processes"]
async fn mirror_copies_each_listed_namespace_and_no_other() {
    let (source, target) = tokio::join!(Cluster::start(1), Cluster::start(1));
    let client = |cluster: &Cluster, namespace: &str| cluster.client().with_namespace(namespace.parse().unwrap());
    for (namespace, port) in [("a", 81), ("b", 82), ("c", 83), ("default", 84)] {
        register(&client(&source, namespace), "web/1", port).await;
    }
    let line = format!("{} --namespaces=a,b", pull(&source, &target));
    let mirror = Process::start(target.files(), "mirror", words(&line));
    eventually(SETTLED_WITHIN, "both namespaces are current", async || {
        let output = mirror.output();
        let is_current = output.contains("1 copy in a is current") && output.contains("1 copy in b is current");
        ensure(is_current, mirror.log())
    })
    .await;
    assert_eq!(instances(&target.client()).await, "web/east.1:81 web/east.1:82");

    source
        .run_ok(&["drain", "web", "--id=1", "--namespace=a", "--wait"])
        .await;
    assert_eq!(instances(&target.client()).await, "web/east.1:82");
    let origins = target.client().origins().await.unwrap().value;
    assert!(origins.iter().any(|it| it.namespace.as_str() == "b" && it.copies == 1));

    stop(mirror).await;
    target
        .run_ok(&["mirror", "run", "east", "--namespaces=a,b", "--remove"])
        .await;
    assert_eq!(instances(&target.client()).await, "");
}

/// The wait for the repair is shorter than the interval of the periodic list.
#[tokio::test]
#[ignore = "long: mirrors"]
async fn mirror_applies_drains_that_it_has_missed_and_refills_an_emptied_target() {
    let (source, target) = tokio::join!(Cluster::start(1), Cluster::start(1));
    let (from, to, line) = (source.client(), target.client(), pull(&source, &target));
    for instance in ["web/1", "web/2", "web/3"] {
        register(&from, instance, 80).await;
    }
    stop(start(&target, "first", &line, 3).await).await;
    for instance in [id("1"), id("2")] {
        let (web, draining) = (service("web"), Availability::Draining);
        from.set_availability(&web, &instance, None, draining).await.unwrap();
    }
    let mirror = start(&target, "second", &line, 1).await;
    assert_eq!(instances(&to).await, "web/east.3:80");
    assert_eq!(to.count_copies(&"east".parse().unwrap()).await.unwrap().value, Some(1));

    let refused = target.run(&["mirror", "run", "east", "--remove"]).await.exited_with(1);
    assert!(refused.stderr.contains("a running mirror"), "{}", refused.stderr);

    let origin = Origin::new("east".parse().unwrap(), false);
    let removal = CopyChange::remove(service("web"), id("east.3"));
    to.write_copies(&origin, vec![removal]).await.unwrap();
    eventually(SETTLED_WITHIN / 2, "the copy is written again", async || {
        ensure(instances(&to).await == "web/east.3:80", mirror.log())
    })
    .await;
    stop(mirror).await;
}
