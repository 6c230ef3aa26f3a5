//! A server exits if it cannot open its data directory. The tests of `quorate-storage` have all reasons.

use quorate_tests::run;

use crate::deployment::single_server::SingleServer;

#[tokio::test]
#[ignore = "long: processes"]
async fn data_directory_in_use_is_rejected_and_its_server_keeps_running() {
    let server = SingleServer::new();
    let _running = server.start().await;
    let other = SingleServer::new();
    let mut arguments = vec!["server".to_owned(), format!("--data-dir={}", server.data().display())];
    arguments.extend(other.addresses().flags());
    let finished = run(arguments).await.exited_with(1);
    finished.assert_stderr_line(&[server.data().to_str().unwrap(), "in use by another process"]);
    let endpoints = format!("--endpoints={}", server.addresses().client);
    let register = ["register", "s", "--id=i", "--address=10.0.0.1", "--port=80", &endpoints];
    run(register).await.exited_with(0);
}
