//! Contexts select the cluster of a command.

use std::fs;

use quorate_tests::{Cluster, run_with};

#[tokio::test]
async fn commands_use_the_chosen_or_the_current_context() {
    let (prod, test) = tokio::join!(Cluster::start(1), Cluster::start(1));
    let address = |cluster: &Cluster| cluster.addresses(1).client.to_string();
    let (path, token) = (prod.files().join("contexts.toml"), prod.files().join("token"));
    let run = async |line: &str, variables: &[(&str, &str)]| {
        let variables = [variables, &[("QUORATE_CONTEXTS_FILE", path.to_str().unwrap())]].concat();
        run_with(line.split(' '), &variables).await
    };
    let services = async |line, variables| run(line, variables).await.exited_with(0).stdout;
    // As an editor on Windows saves it.
    let saved = format!(
        "\u{feff}# mine\r\n[contexts.test]\r\nendpoints = [\"{}\"]\r\n",
        address(&test)
    );
    fs::write(&path, saved).unwrap();
    for (cluster, line) in [(&prod, "register in-prod -n shop"), (&test, "register in-test")] {
        let line = format!("{line} --id=a --address=10.0.0.1 --port=80");
        cluster.run_ok(&line.split(' ').collect::<Vec<_>>()).await;
    }
    let create = format!("token create --role=admin --out={}", token.display());
    prod.run_ok(&create.split(' ').collect::<Vec<_>>()).await;
    let set = format!(
        "context set prod --endpoints={} -n shop --token-file={}",
        address(&prod),
        token.display()
    );
    for line in [&set, "context use prod", "access enforce --peer-network-is-private"] {
        run(line, &[]).await.exited_with(0);
    }
    assert!(fs::read_to_string(&path).unwrap().contains("# mine"));

    assert!(services("services", &[]).await.contains("in-prod"));
    assert!(!services("services -n default", &[]).await.contains("in-prod"));
    assert!(services("services --context=test", &[]).await.contains("in-test"));
    // Other endpoints get neither the namespace nor the token of the current context.
    let (to_test, to_prod) = (address(&test), address(&prod));
    let of_test = [("QUORATE_ENDPOINTS", to_test.as_str()), ("QUORATE_TOKEN", "qrt_other")];
    assert!(services("services", &of_test[..1]).await.contains("in-test"));
    run("services", &[("QUORATE_ENDPOINTS", &to_prod)]).await.exited_with(1);
    let elsewhere = format!("services --endpoints={to_prod}");
    run(&elsewhere, &[("QUORATE_CONTEXT", "prod")]).await.exited_with(1);
    assert!(services("services --context=prod", &of_test).await.contains("in-prod"));

    let unknown = run("services --context=stage", &[]).await.exited_with(2);
    unknown.assert_stderr_line(&["no context stage", "test, prod"]);
    run("context set new", &[]).await.exited_with(2);
    run("context delete prod", &[]).await.exited_with(0);
    assert!(
        !services("context list", &[]).await.contains(['*', 'w']),
        "no current and no new context"
    );
    fs::write(
        &path,
        "current = \"a\"\n[contexts.a]\nendpoints = \"a:1\"\ntoken = \"qrt_secret\"\n",
    )
    .unwrap();
    let refused = run("services", &[]).await.exited_with(2);
    refused.assert_stderr_line(&["unknown key token", "token_file"]);
    assert!(!refused.stderr.contains("qrt_secret"));
}
