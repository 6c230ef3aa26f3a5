//! The reference pages name all there is, and nothing else.

use std::collections::{BTreeMap, BTreeSet};

use quorate_model::{CopyChange, InstanceSpec, Origin};
use quorate_tests::{
    Cluster, ProcessEnvironment, READY_WITHIN, certificates::Authority, ensure, eventually, id, parts, run, service,
};
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

use quorate_tests::tree;

const CONFIGURATION: &str = "docs/reference/configuration.md";
const COMMAND_LINE: &str = "docs/reference/commands.md";
const MONITORING: &str = "docs/operate/monitoring.md";

/// A test of the server compares this file with the keys in the code, and with their defaults.
const EXAMPLE: &str = "deploy/quorate.toml";

/// Keys whose line in the example is commented out: it shows the default of these, and an example for the others.
const OPTIONAL_WITH_DEFAULT: [&str; 6] = [
    "memory",
    "bootstrap",
    "learner",
    "rejoin",
    "enforce_access",
    "peer_network_is_private",
];

#[tokio::test]
async fn configuration_reference_has_every_key_with_flag_variable_and_default() {
    let help = run(["server", "--help"]).await.exited_with(0).stdout;
    let mut expected = BTreeMap::new();
    for line in tree::file(EXAMPLE).text.lines() {
        let Some((key, value)) = line.trim_start_matches("# ").split_once(" = ") else {
            continue;
        };
        let is_key = key.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
        if !is_key {
            continue;
        }
        let flag = format!("--{}", key.replace('_', "-"));
        let has_default = !line.starts_with('#') || OPTIONAL_WITH_DEFAULT.contains(&key);
        let row = Row {
            flag: has_flag(&help, &flag).then_some(flag),
            variable: format!("QUORATE_{}", key.to_uppercase()),
            default: (has_default && key != "data_dir").then(|| plain(value)),
        };
        expected.insert(key.to_owned(), row);
    }
    let mut found = BTreeMap::new();
    for cells in rows(CONFIGURATION).iter().filter(|cells| cells.len() == 5) {
        let key = code(&cells[0]);
        let expects_default = expected.get(&key).is_some_and(|row| row.default.is_some());
        let row = Row {
            flag: Some(code(&cells[1])).filter(|flag| flag.starts_with("--")),
            variable: code(&cells[2]),
            default: expects_default.then(|| plain(&code(&cells[3]))),
        };
        found.insert(key, row);
    }
    let differs = |key: &&String| found.get(*key) != expected.get(*key);
    let different: BTreeSet<&String> = found.keys().chain(expected.keys()).filter(differs).collect();
    let details = different.iter().map(|key| (key, found.get(*key), expected.get(*key)));
    let details: Vec<_> = details.collect();
    assert!(
        !found.is_empty() && details.is_empty(),
        "key, {CONFIGURATION}, the code: {details:#?}"
    );
}

#[tokio::test]
async fn monitoring_page_has_every_metric_of_a_running_member() {
    let mut cluster = Cluster::empty();
    let file = |name: &str| cluster.files().join(name).into_os_string();
    Authority::new("all")
        .server(&["127.0.0.1"])
        .write(cluster.files(), "server");
    // With everything that has metrics of its own.
    let variables = [
        ("QUORATE_AUDIT_FILE", file("audit.log")),
        ("QUORATE_ZONE", "a".into()),
        ("QUORATE_TLS_MODE", "optional".into()),
        ("QUORATE_TLS_CERT_FILE", file("server.crt")),
        ("QUORATE_TLS_KEY_FILE", file("server.key")),
    ];
    let environment = ProcessEnvironment {
        variables: variables.map(|(name, value)| (name.to_owned(), value)).to_vec(),
        ..ProcessEnvironment::default()
    };
    let addresses = cluster.addresses(1);
    let token = cluster.files().join("dns-token");
    let member = cluster.add_with(environment.clone(), addresses, &["--bootstrap".to_owned()]);
    member.wait_ready().await;
    let created = cluster
        .run_ok(&["token", "create", "--role=admin", "--expires-after=1h"])
        .await;
    std::fs::write(&token, created).expect("the directory is writable");
    let (member, mut environment) = (cluster.member(1), environment);
    let dns = crate::dns::DnsClient::of(&cluster, 1).0.to_string();
    let variables = [
        ("QUORATE_LISTEN_DNS", dns.into()),
        ("QUORATE_DNS_TOKEN_FILE", token.into_os_string()),
    ];
    (environment.variables).extend(variables.map(|(name, value)| (name.to_owned(), value)));
    member.terminate().await;
    member.set_environment(environment);
    member.start();
    member.wait_ready().await;
    // Some metrics exist only for raised guards, for namespaces with services, for quotas, and for origins.
    cluster.run_ok(&["quota", "set", "default/*", "--instances=10"]).await;
    write_copy(&cluster).await;
    cluster.run(&["guard", "raise", "--cluster"]).await.exited_with(0);
    let register = ["register", "web", "--id=a", "--address=10.0.0.1", "--port=80"];
    cluster.run(&register).await.exited_with(0);
    let status: Value = serde_json::from_str(&cluster.run_ok(&["status", "-o", "json"]).await).expect("it is JSON");
    let address = status["members"][0]["clientAddress"]
        .as_str()
        .expect("a member has an address");
    let response = eventually(READY_WITHIN, "the member has checked its token file", async || {
        let response = send(address, "GET /metrics", "").await;
        ensure(response.contains("quorate_token_file_"), "no metric").map(|()| response)
    })
    .await;
    let of_services = scrape_services(&cluster, address).await + &scrape_expiring_token().await;
    let served =
        (response.lines().chain(of_services.lines())).filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    let served: BTreeSet<_> = served.map(|(name, kind)| (name.to_owned(), kind.to_owned())).collect();
    let metrics = rows(MONITORING).into_iter().filter(|cells| cells.len() == 4);
    let described = metrics.map(|cells| (code(&cells[0]), cells[1].clone()));
    let described: BTreeSet<_> = described
        .filter(|(_, kind)| matches!(kind.as_str(), "gauge" | "counter" | "histogram"))
        .collect();
    let different: Vec<_> = described.symmetric_difference(&served).collect();
    assert!(
        !served.is_empty() && different.is_empty(),
        "only in {MONITORING} or only served by the member: {different:?}"
    );
}

/// The metrics of a member that enforces access, for a token that expires soon.
async fn scrape_expiring_token() -> String {
    let cluster = Cluster::start(1).await;
    let admin = crate::security::access::setup::enforce(&cluster).await;
    let token = crate::security::access::setup::create_token(&admin, &["admin"], 3_600_000).await;
    let api = crate::http::client::HttpApi::of(cluster.member(1)).with_token(&token.secret);
    String::from_utf8_lossy(&api.get("/metrics").await.body).into_owned()
}

#[tokio::test]
async fn command_line_reference_has_every_command_and_flag() {
    let script = run(["completion", "fish"]).await.exited_with(0).stdout;
    let (actual, sections) = (flags_by_command(&script), sections());
    let mut problems = Vec::new();
    for (command, flags) in &actual {
        let Some(section) = sections.iter().find(|section| section.describes(command)) else {
            problems.push(format!("no section describes `{command}`"));
            continue;
        };
        let known = section.flags_with_linked(&sections);
        problems.extend(flags.difference(&known).map(|flag| format!("`{command}` has {flag}")));
    }
    for section in &sections {
        let described: Vec<_> = actual
            .iter()
            .filter(|(command, _)| section.describes(command))
            .collect();
        let exists = |flag: &&String| described.iter().any(|(_, flags)| flags.contains(*flag));
        let wrong = section
            .rows
            .iter()
            .filter(|flag| !described.is_empty() && !exists(flag));
        problems.extend(wrong.map(|flag| format!("`{}` has no {flag}", section.title)));
    }
    assert!(
        !actual.is_empty() && problems.is_empty(),
        "{COMMAND_LINE}: {problems:#?}"
    );
}

/// A section of the command line reference.
struct Section {
    title: String,
    text: String,
    /// Flags that have a row of their own.
    rows: BTreeSet<String>,
}

// === impl Section ===

impl Section {
    /// The title names one command or several.
    fn describes(&self, command: &str) -> bool {
        self.title.split(", ").any(|name| name == command)
    }

    /// All flags that it mentions, and those of the groups of flags that it links to.
    fn flags_with_linked(&self, sections: &[Self]) -> BTreeSet<String> {
        let is_linked = |section: &&Self| {
            let anchor = section.title.to_lowercase().replace(' ', "-");
            self.text.contains(&format!("](#{anchor})"))
        };
        let linked = sections
            .iter()
            .filter(is_linked)
            .flat_map(|section| section.rows.clone());
        mentioned_flags(&self.text).chain(linked).collect()
    }
}

fn sections() -> Vec<Section> {
    let text = tree::file(COMMAND_LINE).text;
    let sections = text.split("\n## ").skip(1).map(|section| {
        let (title, text) = section.split_once('\n').expect("a section has a text");
        let rows = text.lines().filter(|line| line.starts_with("| `--"));
        let first_cells = rows.filter_map(|row| row.trim_start_matches("| ").split(" | ").next());
        Section {
            title: title.to_owned(),
            text: text.to_owned(),
            rows: first_cells.flat_map(mentioned_flags).collect(),
        }
    });
    sections.collect()
}

/// Words such as `--data-dir`.
fn mentioned_flags(text: &str) -> impl Iterator<Item = String> {
    let words = text.split(|character: char| !character.is_ascii_lowercase() && character != '-');
    words
        .filter(|word| word.len() > 2 && word.starts_with("--"))
        .map(str::to_owned)
}

/// The flags of each command and its subcommands, without those that all have, as the completion for fish lists them:
/// `complete -c quorate -n "__fish_quorate_using_subcommand drain" -l id -d 'The id' -r`.
fn flags_by_command(script: &str) -> BTreeMap<String, BTreeSet<String>> {
    const OF_ALL: [&str; 15] = [
        "client-id",
        "context",
        "endpoints",
        "namespace",
        "output",
        "timeout",
        "tls",
        "tls-ca-file",
        "credentials-file",
        "secret-file",
        "client-cert-file",
        "client-key-file",
        "token-file",
        "help",
        "die-with-parent",
    ];
    let mut commands: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for line in script.lines() {
        let Some((_, rest)) = line.split_once(" -n \"__fish_quorate_using_subcommand ") else {
            continue;
        };
        let Some((condition, options)) = rest.split_once('"') else {
            continue;
        };
        let command = condition.split([' ', ';']).next().unwrap_or_default();
        let flags = commands.entry(command.to_owned()).or_default();
        let options = options.split(" -d ").next().unwrap_or_default();
        let name = options.split_once(" -l ").and_then(|(_, rest)| rest.split(' ').next());
        // `dev` has no client, and a flag `--tls` of its own.
        let is_own = |name: &&str| !OF_ALL.contains(name) || (command == "dev" && *name == "tls");
        flags.extend(name.filter(is_own).map(|name| format!("--{name}")));
    }
    commands.retain(|command, _| command != "help");
    commands
}

/// What the reference states about a key.
#[derive(Debug, PartialEq, Eq)]
struct Row {
    flag: Option<String>,
    variable: String,
    default: Option<String>,
}

/// Writes and renews a copy, as a mirror does.
async fn write_copy(cluster: &Cluster) {
    let origin = Origin::new("east".parse().expect("the name is valid"), false);
    let spec = InstanceSpec::new(parts(80)).expect("the parts are valid");
    let copy = CopyChange::put(service("copied"), origin.copy_id(&id("a")), spec);
    let client = cluster.client();
    client.write_copies(&origin, vec![copy]).await.expect("it is allowed");
    client.renew_copies(&origin.name).await.expect("the origin exists");
}

/// Returns the metrics of services, including those that exist only with a minimum and with a reported load.
async fn scrape_services(cluster: &Cluster, address: &str) -> String {
    cluster.run_ok(&["service", "set", "web", "--min-available=1"]).await;
    let instance = r#"{"endpoints": [{"address": "10.0.0.2", "port": 80}], "ttlMs": 600000}"#;
    let registered = send(address, "PUT /v1/services/web/instances/b", instance).await;
    let (_, body) = registered.split_once("\r\n\r\n").expect("the response has a body");
    let lease = serde_json::from_str::<Value>(body).expect("it is JSON")["leaseId"].take();
    let renewal = format!(r#"{{"leaseIds": [{lease}], "loads": [12]}}"#);
    eventually(READY_WITHIN, "the service has a load", async || {
        let renewed = send(address, "POST /v1/leases/renew", &renewal).await;
        let response = send(address, "GET /v1/metrics/services", "").await;
        ensure(response.contains("quorate_service_load{"), renewed).map(|()| response)
    })
    .await
}

/// Sends an HTTP request such as `GET /metrics`, and returns the response with its headers.
async fn send(address: &str, route: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(address).await.expect("the member listens");
    let length = body.len();
    let request =
        format!("{route} HTTP/1.1\r\nhost: quorate\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}");
    stream.write_all(request.as_bytes()).await.expect("the member reads");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("the member responds");
    response
}

/// The cells of all table rows of a page.
fn rows(page: &str) -> Vec<Vec<String>> {
    let text = tree::file(page).text;
    let rows = text.lines().filter_map(|line| line.strip_prefix("| `"));
    let cells = rows.map(|row| {
        format!("`{row}")
            .trim_end_matches('|')
            .split(" | ")
            .map(str::trim)
            .map(str::to_owned)
            .collect()
    });
    cells.collect()
}

/// The text of a code span, or the cell itself.
fn code(cell: &str) -> String {
    cell.trim_matches('`').to_owned()
}

/// A value without the underscores in numbers.
fn plain(value: &str) -> String {
    if value.starts_with(|first: char| first.is_ascii_digit()) {
        return value.replace('_', "");
    }
    value.to_owned()
}

fn has_flag(help: &str, flag: &str) -> bool {
    help.split_whitespace().any(|word| word.trim_end_matches(',') == flag)
}
