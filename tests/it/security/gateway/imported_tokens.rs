//! Tokens with the secrets of another system.

use std::fs;

use quorate_client::Reason;
use quorate_model::{RoleName, TokenDescription, TokenSecret};
use quorate_tests::{READY_WITHIN, ensure, eventually};
use serde_json::json;
use tempfile::NamedTempFile;

use super::{ADMIN_TOKEN, Fixture};

const SECRET: &str = "6f1c2a9e-41d7-4b0a-9c53-0e8d7b2f6a14";

/// The statuses of a read with the secret: over HTTP, the Consul API, its token file, and the Eureka API.
async fn statuses(fixture: &Fixture) -> [u16; 4] {
    let (consul, eureka) = (fixture.consul(), fixture.eureka().with_password(SECRET));
    let replies = [
        fixture.http().with_token(SECRET).get("/v1/services").await,
        consul.with("x-consul-token", SECRET).get("/v1/catalog/services").await,
        consul.get("/v1/catalog/services").await,
        eureka.send("GET", "apps", String::new()).await,
    ];
    replies.map(|reply| reply.status.as_u16())
}

#[tokio::test]
#[ignore = "long: processes"]
async fn imported_secret_works_in_each_api_until_it_expires_or_is_revoked() {
    let file = NamedTempFile::with_prefix("quorate-test-").unwrap();
    fs::write(file.path(), SECRET).unwrap();
    let path = file.path().to_str().unwrap();
    let fixture = Fixture::enforcing(&format!("consul_token_file = '{path}'")).await;
    let refused = [401, 403, 403, 401];
    assert_eq!(statuses(&fixture).await, refused);

    let admin = fixture.cluster.client_builder(0).token(ADMIN_TOKEN).build().unwrap();
    let secret = || SECRET.parse::<TokenSecret>().unwrap();
    let note = || "old".parse::<TokenDescription>().unwrap();
    let import = |expiry| Box::pin(admin.import_token(secret(), [RoleName::admin()], note(), expiry));
    let in_seconds = import(Some(1_760_000_000)).await.unwrap_err();
    assert!(in_seconds.to_string().contains("milliseconds"), "{in_seconds}");
    let past = Some(1_760_000_000_000);
    let (one, other) = tokio::join!(import(past), import(past));
    let (one, other) = (one.unwrap().value, other.unwrap().value);
    assert_eq!(one.token, other.token);
    assert!(one.token.expired && one.existed != other.existed);
    assert_eq!(statuses(&fixture).await, refused);
    assert_eq!(
        import(None).await.unwrap_err().reason(),
        Some(Reason::AccessChangeRefused)
    );

    let id = one.token.id.to_string();
    let request = json!({"secret": SECRET, "roles": ["admin"], "replace": true}).to_string();
    let replaced = fixture.admin().send("POST", "/v1/tokens/import", request).await.ok();
    assert_eq!(replaced["token"]["id"], id);
    assert_eq!(statuses(&fixture).await, [200; 4]);
    let listed = fixture.cluster.run_ok(&["token", "list", "--token-file", path]).await;
    assert!(listed.contains(&id) && !listed.contains(SECRET), "{listed}");

    admin.revoke_token(one.token.id).await.unwrap();
    assert_eq!(statuses(&fixture).await, refused);
    eventually(
        READY_WITHIN,
        "the audit has the import and the revocation",
        async || {
            let audit = fs::read_to_string(fixture.file("audit.log")).unwrap();
            assert!(!audit.contains(SECRET));
            let has = |method: &str| audit.lines().any(|line| line.contains(method) && line.contains(&id));
            ensure(
                has("Access.ImportToken") && has("Access.RevokeToken"),
                "a record is missing",
            )
        },
    )
    .await;
}

#[tokio::test]
#[ignore = "long: processes"]
async fn administrator_token_in_the_file_of_a_port_grants_nothing() {
    let fixture = Fixture::enforcing("consul_token_file = 'DIRECTORY/token'").await;
    assert_eq!(fixture.consul().get("/v1/catalog/services").await.status, 403);
}

#[tokio::test]
#[ignore = "long: processes"]
async fn malformed_import_is_refused_without_its_secret() {
    let fixture = Fixture::enforcing("").await;
    for (body, words) in [
        (json!({"secret": [SECRET]}), "not a list"),
        (json!({"secret": {"id": SECRET}}), "expected a text"),
        (json!(SECRET), "not a JSON object"),
    ] {
        let reply = fixture
            .admin()
            .send("POST", "/v1/tokens/import", body.to_string())
            .await;
        let text = String::from_utf8_lossy(&reply.body);
        assert_eq!(reply.status, 400, "{text}");
        assert!(text.contains(words) && !text.contains(SECRET), "{text}");
    }
}
