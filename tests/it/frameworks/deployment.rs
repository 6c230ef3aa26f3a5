//! A deployment under load. Each member and each program has a network namespace of its own.

use std::{
    env, fs,
    net::IpAddr,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    time::Duration,
};

use quorate_client::Client;
use quorate_tests::{
    Cluster, Network, ProcessEnvironment, Program, binary_under_test, ensure, eventually,
    secure::{create_secret, wait_for_voters},
    skip,
};
use tokio::time::sleep;

use super::Recipe;
use quorate_tests::tree;

/// The name of all members in the manual.
const MEMBERS: &str = "quorate.example.com";

/// Covers the start of a program on a busy machine, and the caches of Spring.
const WITHIN: Duration = Duration::from_secs(240);

/// The numbers of the hosts of the programs, after those of the members.
const CALLER: u64 = 4;
const OLD: u64 = 5;
const NEW: u64 = 6;

/// Spring rejects the whole catalog if it cannot decode the rare fields of one instance.
const REGISTER_IN_AWS: &str = r#"curl -fsS --cacert ca.pem -u "any:$(cat orders.token)" --noproxy '*' \
    https://quorate.example.com:8761/eureka/apps/ORDERS -H 'Content-Type: application/json' -d '{"instance": {
    "hostName": "10.0.0.1", "port": 80, "status": "DOWN", "countryId": 49, "sid": "a", "leaseInfo": {"durationInSecs": 900},
    "dataCenterInfo": {"name": "Amazon", "metadata": {"instance-id": "i-1", "availability-zone": "a"}}}}'"#;

/// The fields are dropped in this order.
struct Site {
    cluster: Cluster,
    network: Network,
    /// The working directory of all commands.
    directory: PathBuf,
}

pub(super) async fn deploy(program: &str, recipe: &Recipe) {
    let built = tree::root().join("target/framework-programs").join(program);
    if !built.exists() {
        return skip("the programs are not built: run `.ci/long clients`");
    }
    let site = match Network::make(NEW) {
        Ok(network) => Site::start(network, &built).await,
        Err(problem) => return skip(&problem),
    };
    site.administer("quorate key put config/orders/pool first").await;
    site.administer(&recipe.setup).await;
    fs::write(site.directory.join("application.properties"), &recipe.properties).unwrap();
    if recipe.properties.contains("eureka") {
        site.administer(REGISTER_IN_AWS).await;
    }
    let mut old = site.start_instance(recipe, "old", OLD).await;
    let caller = site.start_program(&recipe.start, "caller", CALLER);
    wait_for_response(&caller, "old").await;
    let start = caller.process.output().len();

    // After the crash of a member, a wait for gRPC lasts 6 minutes, which is beyond the default timeout.
    if !recipe.is_grpc() {
        site.cluster.member(1).kill();
    }
    let new = site.start_instance(recipe, "new", NEW).await;
    wait_for_response(&caller, "new").await;
    site.administer(&format!("quorate drain --address {} --wait", site.ip(OLD)))
        .await;
    old.process.kill();
    sleep(Duration::from_secs(5)).await;
    if recipe.is_grpc() {
        site.cluster.member(1).kill();
        old = site.start_instance(recipe, "next", OLD).await;
        wait_for_response(&caller, "next").await;
    }
    if recipe.properties.contains("spring.config.import") {
        site.administer("quorate key put config/orders/pool second").await;
        wait_for_response(&caller, "new second").await;
    }

    let output = caller.process.output();
    let count = |word| output[start..].lines().filter(move |line| line.starts_with(word));
    assert_eq!(count("failure ").collect::<Vec<_>>(), [""; 0]);
    assert!(count("response ").count() > 50);
    assert!(
        !new.process.log().contains(" err="),
        "go-kit only logs a failed heartbeat"
    );
    let token = fs::read_to_string(site.directory.join("orders.token")).unwrap();
    for Program { name, process } in [&old, &new, &caller] {
        let logs = process.output() + &process.log();
        let leak = logs.lines().find(|line| line.contains(token.trim()));
        assert_eq!(leak, None, "{name}");
    }
}

async fn wait_for_response(caller: &Program, text: &str) {
    eventually(WITHIN, &format!("the caller gets {text:?}"), async || {
        let output = caller.process.output();
        let last = output.lines().last().unwrap_or_default();
        ensure(output.contains(&format!("response {text}")), last.to_owned())
    })
    .await;
}

impl Site {
    async fn start(network: Network, built: &Path) -> Self {
        let mut cluster = Cluster::empty_with(&format!("tls_names = ['{MEMBERS}']\n"));
        let directory = cluster.files().join("site");
        fs::create_dir(&directory).unwrap();
        for file in fs::read_dir(built).unwrap().map(Result::unwrap) {
            symlink(file.path(), directory.join(file.file_name())).unwrap();
        }
        let secret = create_secret(&directory, "quorate.secret").await;
        let peers = [1, 2, 3].map(|number| network.addresses(number).peer.to_string());
        let mut hosts = vec!["127.0.0.1 localhost".to_owned()];
        for number in 1..=3 {
            let addresses = network.addresses(number);
            let ip = addresses.client.ip();
            let flags = [
                format!("--peers={}", peers.join(",")),
                format!("--secret-file={}", secret.display()),
                format!("--listen-consul={ip}:7500"),
                format!("--listen-eureka={ip}:8761"),
            ];
            cluster.add_with(network.environment(number), addresses, &flags);
            hosts.push(format!("{ip} {MEMBERS}"));
        }
        fs::write(directory.join("hosts"), hosts.join("\n") + "\n").unwrap();
        let members = (1..=3).map(|number| network.addresses(number).client.to_string().parse().unwrap());
        wait_for_voters(Client::builder().endpoints(members).secret_file(&secret), 3).await;
        Self {
            cluster,
            network,
            directory,
        }
    }

    fn ip(&self, host: u64) -> IpAddr {
        self.network.addresses(host).client.ip()
    }

    /// Runs commands with the secret.
    async fn administer(&self, commands: &str) {
        let members = [1, 2, 3].map(|number| self.network.addresses(number).client.to_string());
        let variables = format!(
            "QUORATE_SECRET_FILE=quorate.secret QUORATE_ENDPOINTS={}",
            members.join(",")
        );
        let mut shell = self.start_program(&format!("export {variables}\n{commands}"), "administrator", CALLER);
        let status = shell.process.wait_for_exit(WITHIN).await;
        assert!(status.success(), "{commands}");
    }

    /// A server of grpc-java does not register itself.
    async fn start_instance(&self, recipe: &Recipe, name: &str, host: u64) -> Program {
        let program = self.start_program(&recipe.start, name, host);
        if recipe.is_grpc() {
            let instance = format!("--id {name} --address {} --port 8080", self.ip(host));
            self.administer(&format!("quorate register orders {instance}")).await;
        }
        program
    }

    /// Runs a script on a host, where the names of the manual resolve. The caller does not register.
    fn start_program(&self, script: &str, name: &str, host: u64) -> Program {
        let mut environment = ProcessEnvironment {
            binary: Some("unshare".into()),
            ..self.network.environment(host)
        };
        let binaries = binary_under_test().parent().unwrap().display();
        let variables = [
            ("PATH", format!("{binaries}:{}", env::var("PATH").unwrap())),
            ("NAME", name.to_owned()),
            (
                "MANAGEMENT_SERVER_PORT",
                if name == "old" { "9080" } else { "8080" }.to_owned(),
            ),
            (
                "SPRING_CLOUD_CONSUL_DISCOVERY_HEARTBEAT_ENABLED",
                (name == "new").to_string(),
            ),
            ("ADDRESS", self.ip(host).to_string()),
            (
                "SPRING_CLOUD_SERVICEREGISTRY_AUTOREGISTRATION_ENABLED",
                (name != "caller").to_string(),
            ),
            ("EUREKA_CLIENT_REGISTERWITHEUREKA", (name != "caller").to_string()),
            (
                "JAVA_TOOL_OPTIONS",
                "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx256m".to_owned(),
            ),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.into()));
        environment.variables.extend(variables);
        let directory = self.directory.display();
        // The last command replaces the shell, so that a kill ends the program.
        let script = format!("cd {directory}\nmount --bind hosts /etc/hosts\n{script}");
        let arguments = ["--mount", "bash", "-ec", &script];
        Program::start(&environment, self.cluster.files(), name, arguments)
    }
}
