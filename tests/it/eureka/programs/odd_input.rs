//! The decoders of the clients accept the responses for random registrations of all APIs.

use quorate_tests::{READY_WITHIN, ensure, eventually, report_figure, seed};
use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};
use serde_json::{Value, json};

use super::clients::{Clients, Settings, is_installed};
use crate::{
    consul, eureka,
    eureka::{Eureka, instance, lines},
    http::client::HttpApi,
};

/// The attempts to register in each API.
const ATTEMPTS: u16 = 300;

/// Parts of texts that have a meaning in XML, in JSON, for a decoder, or for the mapping.
#[rustfmt::skip]
const PARTS: [&str; 36] = [
    "a", "B", "1", "-", ".", "_", ":", "/", " ", "<", ">", "&", "&#0;", "]]>", "<!--", "\"", "'", "\\", "$", "@class",
    "xml", "xmlns", "k8s.io/zone", "zone", "weight", "instance", "x--", "_00", "ß", "😀", "\u{1}", "\r", "\u{85}",
    "\u{2028}", "\u{fffe}", "\u{ffff}",
];

/// Parts that the names of all APIs may contain. Some look like escapes.
const NAME_PARTS: [&str; 9] = ["a", "B", "1", "x--", "_00", "_3C", "_20", "_FF", "_EF_BF_BE"];

struct Random(SmallRng);

impl Random {
    fn join(&mut self, parts: &[&str]) -> String {
        let count = self.0.random_range(1..=3);
        (0..count).map(|_| *parts.choose(&mut self.0).unwrap()).collect()
    }

    fn text(&mut self) -> String {
        self.join(&PARTS)
    }

    fn name(&mut self) -> String {
        self.join(&NAME_PARTS)
    }

    fn metadata(&mut self) -> Value {
        let key = if self.0.random() { self.text() } else { self.name() };
        json!({key: self.text()})
    }
}

/// Tries one registration in each API, with ports of their own. Returns which were accepted.
async fn register(apis: &[HttpApi; 3], random: &mut Random, number: u16) -> [bool; 3] {
    let (port, app) = (10_000 + 3 * number, random.text());
    let changes = json!({
        "app": null, "hostName": random.text(), "ipAddr": "127.0.0.1", "port": port, "vipAddress": random.name(),
        "homePageUrl": random.text(), "metadata": random.metadata(), "leaseInfo": {"durationInSecs": 3_600},
        "dataCenterInfo": {"@class": random.text(), "name": random.text()}, random.text(): random.text(),
    });
    let escaped: Vec<String> = app.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let eureka = instance(&format!("{}{port}", random.text()), &changes);

    let attributes = json!({
        "address": "127.0.0.1", "host_name": random.text(), "vip": random.text(), "duration_s": -1,
        "texts": {"homePageUrl": random.text(), random.text(): "x"}, "metadata": random.metadata(),
    });
    let mut native = json!({"endpoints": [{"address": "127.0.0.1", "port": port + 1}], "metadata": random.metadata()});
    native["metadata"]["eureka.attributes"] = attributes.to_string().into();
    let native_path = format!("/v1/services/{}/instances/{}{port}", random.name(), random.name());

    let consul = json!({
        "Name": random.text(), "ID": format!("{}-{port}", random.text()), "Address": "127.0.0.1", "Port": port + 2,
        "Tags": [random.text()], "Meta": {random.name(): random.text()},
    });
    let eureka_path = format!("/eureka/apps/{}", escaped.concat());
    let replies = tokio::join!(
        apis[0].send("POST", &eureka_path, eureka.to_string()),
        apis[1].send("PUT", &native_path, native.to_string()),
        apis[2].send("PUT", "/v1/agent/service/register", consul.to_string()),
    );
    <[_; 3]>::from(replies).map(|reply| {
        assert!(!reply.status.is_server_error(), "{reply:?}");
        reply.status.is_success()
    })
}

#[tokio::test]
#[ignore = "long: clients"]
async fn clients_decode_all_accepted_registrations() {
    if !is_installed() {
        return;
    }
    let cluster = eureka::start(1).await;
    let settings = Settings {
        members: vec![eureka::address(&cluster, 1)],
        ..Settings::default()
    };
    let (clients, eureka) = (Clients::start(&cluster, &settings).await, Eureka::of(&cluster, 1));
    clients.wait_for_all(&[]).await;

    let apis = [
        eureka.0.clone(),
        HttpApi::of(cluster.member(1)),
        consul::api(&cluster, 1),
    ];
    let (mut random, mut accepted) = (Random(SmallRng::seed_from_u64(seed())), [0; 3]);
    for number in 0..ATTEMPTS {
        for (count, is_accepted) in accepted.iter_mut().zip(register(&apis, &mut random, number).await) {
            *count += usize::from(is_accepted);
        }
    }
    report_figure(format_args!(
        "Eureka, HTTP and Consul have accepted {accepted:?} of {ATTEMPTS}"
    ));
    assert!(accepted.iter().all(|count| *count >= usize::from(ATTEMPTS / 10)));

    let expected = eventually(READY_WITHIN, "all instances are listed", async || {
        let listed = lines(
            &eureka.get("apps").await,
            &["/app", "/instanceId", "/hostName", "/port/$"],
        );
        ensure(listed.len() == accepted.iter().sum::<usize>(), listed.len()).map(|()| listed)
    })
    .await;
    clients.wait_for_all(&expected).await;
    // The clients repair a failed delta silently with a later response, so only their logs show one.
    for program in [&clients.python, &clients.node] {
        assert_eq!(program.process.log(), "", "{}", program.name);
    }
}
