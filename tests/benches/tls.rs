//! The cost of the cluster secret: TLS on all ports, and tokens.

use std::time::Duration;

use quorate_client::Builder;
use quorate_model::NamespaceName;
use quorate_tests::{
    Cluster, MeasuredOperation, OperationRunner, ProcessEnvironment, report_figure,
    secure::{builder, create_credentials, create_secret, start_closed},
};
use tokio::{task::JoinSet, time::Instant};

/// Concurrent clients, each with its own connections and one call at a time.
const CLIENTS: usize = 16;

/// The duration of one measurement.
const MEASURED: Duration = Duration::from_secs(3);

/// Measurements of each cluster and operation. The clusters alternate.
const ROUNDS: usize = 5;

/// Operations between two looks at the clock.
const STEP: u32 = 10;

/// Performs an operation with all clients, and returns the number of calls per second.
async fn rate(runners: &mut Vec<OperationRunner>, operation: MeasuredOperation) -> f64 {
    let began = Instant::now();
    let mut tasks = JoinSet::new();
    for mut runner in runners.drain(..) {
        tasks.spawn(async move {
            let mut calls = 0;
            while began.elapsed() < MEASURED {
                runner.repeat(operation, STEP).await.expect("the calls succeed");
                calls += STEP;
            }
            (runner, calls)
        });
    }
    let mut calls = 0;
    for (idle, count) in tasks.join_all().await {
        runners.push(idle);
        calls += count;
    }
    f64::from(calls) / began.elapsed().as_secs_f64()
}

async fn runners(builder: impl Fn(usize) -> Builder) -> Vec<OperationRunner> {
    let mut runners = Vec::new();
    for number in 0..CLIENTS {
        let namespace = NamespaceName::try_from(format!("client-{number}").as_str()).expect("a valid name");
        let client = builder(number).namespace(namespace).build().expect("a valid client");
        runners.push(OperationRunner::prepare(client).await.expect("the cluster is ready"));
    }
    runners
}

/// Measures the clients of a cluster with the secret beside those of an open one.
pub(crate) async fn rates() {
    let open = Cluster::start(3).await;
    let mut closed = Cluster::empty();
    let secret = create_secret(closed.files(), "quorate.secret").await;
    start_closed(&mut closed, &secret, |_| ProcessEnvironment::default()).await;
    let as_admin = format!("--secret-file={}", secret.display());
    closed
        .run_ok(&["role", "set", "application", "register */*", &as_admin])
        .await;
    let credentials = create_credentials(&closed, &secret, "application").await;

    let mut without = runners(|number| builder(&open, number)).await;
    let mut with = runners(|number| builder(&closed, number).credentials_file(&credentials)).await;
    for operation in [
        MeasuredOperation::Resolve,
        MeasuredOperation::Renew,
        MeasuredOperation::Register,
    ] {
        let mut ratios = Vec::new();
        for _ in 0..ROUNDS {
            let (rate_without, rate_with) = (rate(&mut without, operation).await, rate(&mut with, operation).await);
            report_figure(format!(
                "{operation:?}: {rate_without:.0} and {rate_with:.0} calls per second"
            ));
            ratios.push(rate_with / rate_without);
        }
        ratios.sort_by(f64::total_cmp);
        report_figure(format!(
            "{operation:?} with the secret: {:.2} of the rate",
            ratios[ROUNDS / 2]
        ));
    }
}
