//! JWTs as tokens, and `apply`, on the command line. Real issuers are in the tests of the browser and of Kubernetes.

use std::{
    fs,
    path::PathBuf,
    time::{Duration, SystemTime},
};

use quorate_tests::{Cluster, Finished, Process, READY_WITHIN, certificates::JwtKey, ensure, eventually, run};
use serde_json::{Value, json};

use crate::consul;

/// A member that enforces access, and the files of its users.
struct Site {
    cluster: Cluster,
    key: JwtKey,
}

impl Site {
    async fn start() -> Self {
        let site = Self {
            cluster: consul::start(1, "").await,
            key: JwtKey::new("1"),
        };
        let out = format!("--out={}", site.path("admin").display());
        site.cluster.run_ok(&["token", "create", "--role=admin", &out]).await;
        site.ok("admin", "access enforce --peer-network-is-private").await;
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.cluster.files().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path("new"), text).unwrap();
        fs::rename(self.path("new"), self.path(name)).unwrap();
    }

    /// In `line`, `@` stands for the directory of the files.
    fn arguments(&self, user: &str, line: &str) -> Vec<String> {
        let address = self.cluster.addresses(1).client;
        let line = format!("--endpoints={address} --token-file=@{user} {line}");
        let directory = format!("{}/", self.cluster.files().display());
        line.split(' ').map(|word| word.replace('@', &directory)).collect()
    }

    async fn run(&self, user: &str, line: &str) -> Finished {
        run(self.arguments(user, line)).await
    }

    async fn ok(&self, user: &str, line: &str) -> String {
        self.run(user, line).await.exited_with(0).stdout
    }

    async fn trust_pods(&self) {
        self.trust(&[&self.key]).await;
    }

    async fn trust(&self, keys: &[&JwtKey]) {
        let bindings = r#"[{ rules = ["register default/${sub}", "key-read default/*"] }]"#;
        let keys: Value = keys.iter().map(|key| key.jwk().to_string()).collect();
        let issuer =
            format!("[issuers.pods]\naudience = 'quorate'\nconsul_login = true\nkeys = {keys}\nbindings = {bindings}");
        self.write("access/pods.toml", &format!("source = 'platform'\n{issuer}"));
        self.ok("admin", "apply @access").await;
    }

    /// Writes a JWT for this subject to the file with its name.
    fn issue(&self, subject: &str, seconds: u64) {
        let expiry = SystemTime::UNIX_EPOCH.elapsed().unwrap() + Duration::from_secs(seconds);
        let claims = json!({"aud": "quorate", "sub": subject, "exp": expiry.as_secs(), "groups": "x".repeat(4_000)});
        self.write(subject, &self.key.sign(&claims));
    }
}

#[tokio::test]
async fn jwt_registers_only_its_own_service_until_its_subject_is_blocked() {
    let site = Site::start().await;
    site.trust_pods().await;
    site.issue("pay", 3_600);
    let register = |service| format!("register {service} --id=a --address=10.0.0.1 --port=80");
    site.ok("pay", &register("pay")).await;
    let refused = site.run("pay", &register("orders")).await.exited_with(1);
    refused.assert_stderr_line(&["register default/orders"]);
    assert!(site.ok("admin", "events pay").await.contains("pay (pods)"));

    let mut watch = Process::start(site.cluster.files(), "watch", site.arguments("pay", "watch pay"));
    let has_started = async || ensure(watch.output().contains("10.0.0.1"), watch.log());
    eventually(READY_WITHIN, "the watch has started", has_started).await;
    let mut as_shown = site.arguments("admin", "issuer block --wait pods");
    as_shown.push("PAY (pods)".to_owned());
    run(as_shown).await.exited_with(0);
    let refused = site.run("pay", "whoami").await.exited_with(1);
    refused.assert_stderr_line(&["is blocked"]);
    assert!(refused.stdout.contains("pay (pods)"), "{}", refused.stdout);
    assert!(!watch.wait_for_exit(READY_WITHIN).await.success());
    site.ok("admin", "issuer unblock pods pay").await;
    assert!(site.ok("pay", "whoami").await.contains("register default/pay"));

    site.issue("pay", 0);
    let expired = site.run("pay", "resolve pay").await.exited_with(1);
    expired.assert_stderr_line(&["has expired"]);
}

#[tokio::test]
async fn watch_of_keys_outlasts_its_jwt_if_the_file_has_the_next_one() {
    let site = Site::start().await;
    site.trust_pods().await;
    site.issue("pay", 3_600);
    let mut watch = Process::start(site.cluster.files(), "watch", site.arguments("pay", "key watch a"));
    let shows = async |value: &str| {
        site.ok("admin", &format!("key put a {value}")).await;
        let is_shown = async || ensure(watch.output().contains(value), watch.log());
        eventually(READY_WITHIN, "the watch shows the value", is_shown).await;
    };
    shows("first").await;
    // Withdrawing its key ends the JWT at a known time, which an expiry would not do on a busy machine.
    let next = JwtKey::new("2");
    site.trust(&[&site.key, &next]).await;
    site.write(
        "pay",
        &next.sign(&json!({"aud": "quorate", "sub": "pay", "exp": u32::MAX})),
    );
    tokio::time::sleep(Duration::from_secs(1)).await;
    site.trust(&[&next]).await;
    shows("second").await;
    assert_eq!(watch.exit_status(), None);
}

#[tokio::test]
async fn token_of_a_consul_login_has_the_rules_of_its_jwt_until_its_logout() {
    let site = Site::start().await;
    site.trust_pods().await;
    site.issue("pay", 3_600);
    let api = consul::api(&site.cluster, 1);
    let log_in = async |jwt: &str| {
        let request = json!({"AuthMethod": "pods", "BearerToken": jwt});
        api.send("POST", "/v1/acl/login", request.to_string()).await
    };
    let forged = JwtKey::new("1").sign(&json!({"aud": "quorate", "sub": "pay", "exp": u32::MAX}));
    assert_eq!(log_in(&forged).await.status, 403);

    let token = log_in(&fs::read_to_string(site.path("pay")).unwrap()).await.ok();
    let pay = api.with("x-consul-token", token["SecretID"].as_str().unwrap());
    assert_eq!(
        pay.get("/v1/acl/token/self").await.ok()["AccessorID"],
        token["AccessorID"]
    );
    let register = async |name: &str| consul::put(&pay, "/v1/agent/service/register", json!({"Name": name})).await;
    assert_eq!(register("pay").await.0, 200);
    assert_eq!(register("orders").await.0, 403);

    pay.send("POST", "/v1/acl/logout", "").await.ok();
    assert_eq!(register("pay").await.0, 403);
}

#[tokio::test]
async fn prune_removes_only_what_the_same_source_has_created() {
    let site = Site::start().await;
    site.ok("admin", "role set by-hand cluster-read").await;
    let files = |source, tables| site.write(&format!("{source}/a.toml"), &format!("source = '{source}'\n{tables}"));
    let all = "roles.team.rules = ['operate shop/*']\nroles.by-hand.rules = []\nroles.old.rules = []\n\
               quotas.'shop/*'.keys = 5";
    files("platform", all);
    site.ok("admin", "apply @platform --dry-run").await;
    assert!(site.ok("admin", "apply @platform").await.contains("create role team"));
    assert!(site.ok("admin", "apply @platform").await.contains("no changes"));

    site.ok("admin", "token create --role=team --out=@team").await;
    files(
        "shop",
        "services.'shop/pay'.min_available = 2\nservices.'zoo/pay'.min_available = 2",
    );
    let refused = site.run("team", "apply @shop").await.exited_with(1);
    refused.assert_stderr_line(&["a.toml:3", "operate zoo/pay"]);
    files("shop", "services.'shop/pay'.min_available = 2");
    assert!(site.ok("team", "apply @shop").await.contains("create service shop/pay"));
    files("platform", "services.'shop/pay'.min_available = 3");
    let refused = site.run("admin", "apply @platform").await.exited_with(1);
    refused.assert_stderr_line(&["the source shop"]);

    files("platform", "");
    let refused = site.run("admin", "apply @platform --prune").await.exited_with(1);
    refused.assert_stderr_line(&["role team", "revoke"]);
    files("platform", "roles.team.rules = ['operate shop/*']");
    let plan: Value = serde_json::from_str(&site.ok("admin", "apply @platform --prune -o=json").await).unwrap();
    let removed = plan["steps"].as_array().unwrap().iter().map(|step| &step["object"]);
    assert_eq!(removed.collect::<Vec<_>>(), ["quota shop/*", "role old"]);

    site.ok("admin", "export @copy").await;
    assert!(site.ok("admin", "apply @copy --prune").await.contains("no changes"));
    let roles = fs::read_to_string(site.path("copy/roles.toml")).unwrap();
    assert!(roles.contains("by-hand") && !roles.contains("old"), "{roles}");
    let adopted = site.ok("admin", "apply @copy --adopt").await;
    assert!(
        adopted.contains("adopt role by-hand") && adopted.contains("keep service shop/pay"),
        "{adopted}"
    );
    let adopted = site.ok("admin", "apply @copy --adopt-from=shop").await;
    assert!(adopted.contains("adopt service shop/pay"), "{adopted}");
}
