//! Access control without manual steps: enforced from the creation of a cluster, with tokens from files.

use std::{fs, path::Path};

use quorate_tests::{Cluster, Finished, READY_WITHIN, ensure, eventually};

use crate::{http::client::HttpApi, members::bootstrapping::peers};

const SECRET: &str = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08";

/// Writes a file, and returns its path.
fn write(directory: &Path, name: &str, contents: &str) -> String {
    let path = directory.join(name);
    fs::write(&path, contents).unwrap();
    path.display().to_string()
}

async fn store(cluster: &Cluster, admin: &str, role: &str, token: &str) -> Finished {
    let file = write(cluster.files(), "given.token", token);
    let arguments = [
        "token",
        "create",
        "--role",
        role,
        "--from-file",
        &file,
        "--token-file",
        admin,
    ];
    let finished = cluster.run(&arguments).await;
    assert!(!format!("{}{}", finished.stdout, finished.stderr).contains(&SECRET[..20]));
    finished
}

#[tokio::test]
#[ignore = "long: processes"]
async fn new_cluster_never_serves_a_caller_without_a_token() {
    let files = tempfile::tempdir().unwrap();
    let admin = write(files.path(), "admin.token", &"a1".repeat(32));
    let settings = format!("enforce_access = true\npeer_network_is_private = true\nadmin_token_file = {admin:?}\n");
    let mut cluster = Cluster::empty_with(&settings);
    let flags = [peers(&cluster, 2)];
    cluster.add(&flags);
    cluster.add(&flags);
    for member in cluster.members() {
        crate::members::bootstrapping::wait_for_log(member, "started").await;
        eventually(READY_WITHIN, "the member refuses the caller", async || {
            let status = HttpApi::of(member).get("/v1/services?consistency=stale").await.status;
            assert_ne!(status, 200);
            ensure(status == 401, status)
        })
        .await;
    }

    let token = format!("qrt_0123456789ab_{SECRET}");
    let created = store(&cluster, &admin, "admin", &token).await.exited_with(0);
    assert!(
        created.stdout.starts_with("created token 0123456789ab"),
        "{}",
        created.stdout
    );
    let given = write(cluster.files(), "user.token", &token);
    cluster
        .run_ok(&["role", "set", "reader", "read */*", "--token-file", &given])
        .await;
    let repeated = store(&cluster, &admin, "admin", &format!("\u{feff}{token}\r\n"))
        .await
        .exited_with(0);
    assert!(repeated.stdout.starts_with("unchanged"), "{}", repeated.stdout);
    for (role, token, code, problem) in [
        ("reader", token.clone(), 1, "has other roles"),
        ("admin", token.replace("0a08", "0a09"), 1, "has another secret"),
        (
            "admin",
            format!("qrt_0123456789ac_{}", "0123456789abcdef".repeat(4)),
            2,
            "not random",
        ),
        ("admin", SECRET.to_owned(), 2, "openssl rand"),
    ] {
        let refused = store(&cluster, &admin, role, &token).await.exited_with(code);
        refused.assert_stderr_line(&[problem]);
    }
}
