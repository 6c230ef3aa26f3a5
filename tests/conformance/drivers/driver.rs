//! The driver of the Rust client. `driver.py` in the directory above describes the commands.

use std::{collections::BTreeMap, env, error::Error, io};

use quorate_client::{
    Builder, Client, Registration, ServiceCache, ServiceChannel,
    keys::{KeyCache, Keys},
    model::{
        Endpoint, Filter, InstanceSpec, LeaseTtl, NamespaceName, Policy, Propagate, ResolvedInstance, Revision,
        SpecParts,
        keys::{KeyName, Requires},
    },
};
use quorate_proto::cluster::{StatusRequest, cluster_client::ClusterClient};

type Outcome<T> = Result<T, Box<dyn Error>>;

struct Driver {
    client: Client,
    keys: Keys,
    policy: Policy,
    registration: Option<Registration>,
    services: BTreeMap<String, ServiceCache>,
    channels: BTreeMap<String, ServiceChannel>,
    key_cache: Option<KeyCache>,
}

#[tokio::main]
async fn main() -> Outcome<()> {
    let mut driver = match Driver::connect() {
        Ok(driver) => driver,
        Err(error) => {
            respond(Err(error));
            return Ok(());
        }
    };
    respond(Ok(Vec::new()));
    for line in io::stdin().lines() {
        let line = line?;
        let words: Vec<&str> = line.split(' ').collect();
        respond(Box::pin(driver.execute(&words)).await);
    }
    driver.close().await
}

fn respond(outcome: Outcome<Vec<String>>) {
    match outcome {
        Ok(words) => println!("ok {}", words.join(" ")),
        Err(error) => println!("error {} {error}", reason_of(&*error)),
    }
}

fn reason_of(error: &(dyn Error + 'static)) -> String {
    match error.downcast_ref::<quorate_client::Error>() {
        Some(error) if error.is_retryable() => "UNAVAILABLE".to_owned(),
        Some(error) if let Some(reason) = error.reason() => reason.to_string(),
        _ => "INVALID_ARGUMENT".to_owned(),
    }
}

fn id_of(instance: Option<&ResolvedInstance>) -> String {
    instance.map_or("-".to_owned(), |instance| instance.key().id.to_string())
}

impl Driver {
    fn connect() -> Outcome<Self> {
        let client = Builder::from_environment()?.build()?;
        let policy = match env::var("PREFER_ZONE") {
            Ok(zone) => Policy::ZoneFirst {
                zone: zone.parse()?,
                region: Some(env::var("PREFER_REGION")?.parse()?),
            },
            Err(_) => Policy::Weighted,
        };
        Ok(Self {
            keys: client.keys(NamespaceName::default()),
            client,
            policy,
            registration: None,
            services: BTreeMap::new(),
            channels: BTreeMap::new(),
            key_cache: None,
        })
    }

    async fn execute(&mut self, words: &[&str]) -> Outcome<Vec<String>> {
        match *words {
            ["register", service, address, port, ttl_ms] => self.register(service, address, port, ttl_ms).await?,
            ["deregister"] => self.deregister().await?,
            ["list", service] => {
                let state = self.watch(service).await?.instances();
                return Ok(state.instances.iter().map(Some).map(id_of).collect());
            }
            ["age", service] => {
                let age = self.watch(service).await?.age().ok_or("the age is unknown")?;
                return Ok(vec![age.as_secs_f64().to_string()]);
            }
            ["pick", service, count] => {
                let cache = self.watch(service).await?;
                let picks = (0..count.parse()?).map(|_: u32| id_of(cache.pick(&self.policy).as_ref()));
                return Ok(picks.collect());
            }
            ["hash", service, ref keys @ ..] => {
                let cache = self.watch(service).await?;
                let pick = |key: &&str| {
                    let policy = Policy::ConsistentHash(key.as_bytes().to_vec().try_into()?);
                    Ok(id_of(cache.pick(&policy).as_ref()))
                };
                return keys.iter().map(pick).collect();
            }
            ["grpc", target, count] => return self.call(target, count.parse()?).await,
            _ => return self.execute_for_keys(words).await,
        }
        Ok(Vec::new())
    }

    async fn execute_for_keys(&mut self, words: &[&str]) -> Outcome<Vec<String>> {
        match *words {
            ["get", key] => {
                let entry = self.keys.get(&key.parse()?).await?.value;
                let values = entry.iter().map(|entry| String::from_utf8_lossy(&entry.value).into());
                Ok(values.collect())
            }
            ["put", key, value, ref condition @ ..] => {
                let key: KeyName = key.parse()?;
                let transaction = self.keys.transaction().put(key.clone(), value.parse()?);
                let transaction = match *condition {
                    ["0"] => transaction.require(key, Requires::Absent),
                    [revision] => transaction.require(key, Requires::Revision(Revision::new(revision.parse()?))),
                    _ => transaction,
                };
                Ok(vec![self.keys.transact(transaction).await?.value.revision.to_string()])
            }
            ["delete", key] => {
                self.keys.delete(key.parse()?).await?;
                Ok(Vec::new())
            }
            ["keys"] => {
                if self.key_cache.is_none() {
                    self.key_cache = Some(self.keys.cache("watched/".parse()?).await?);
                }
                let entries = self.key_cache.iter().flat_map(KeyCache::entries);
                let pairs =
                    entries.map(|entry| format!("{}={}", entry.key.name, String::from_utf8_lossy(&entry.value)));
                Ok(pairs.collect())
            }
            _ => Err("unknown command".into()),
        }
    }

    async fn register(&mut self, service: &str, address: &str, port: &str, ttl_ms: &str) -> Outcome<()> {
        let endpoint = Endpoint {
            address: address.parse()?,
            port: port.parse()?,
            protocol: None,
        };
        let spec = InstanceSpec::new(SpecParts::new(endpoint.into()))?;
        let id = format!("{address}-{port}").parse()?;
        let builder = self.client.registration(service.parse()?, id, spec.into());
        self.registration = Some(builder.ttl(LeaseTtl::from_ms(ttl_ms.parse()?)?).open().await?);
        Ok(())
    }

    async fn deregister(&mut self) -> Outcome<()> {
        if let Some(registration) = self.registration.take() {
            registration.close_propagated(Propagate::default()).await?;
        }
        Ok(())
    }

    async fn watch(&mut self, service: &str) -> Outcome<ServiceCache> {
        let name = service.parse()?;
        let open = || self.client.cache(&name, Filter::default()).open();
        let cache = self.services.entry(service.to_owned()).or_insert_with(open).clone();
        cache.ready().await?;
        Ok(cache)
    }

    async fn call(&mut self, target: &str, count: u32) -> Outcome<Vec<String>> {
        if !self.channels.contains_key(target) {
            self.channels.insert(target.to_owned(), self.client.connect(target)?);
        }
        let mut stub = ClusterClient::new(self.channels[target].clone());
        let mut responders = Vec::new();
        for _ in 0..count {
            let status = stub.status(StatusRequest {}).await?.into_inner();
            responders.extend(status.members.into_iter().map(|member| member.client_address));
        }
        Ok(responders)
    }

    async fn close(mut self) -> Outcome<()> {
        self.deregister().await?;
        for cache in self.services.values() {
            cache.close().await;
        }
        for channel in self.channels.into_values() {
            channel.close().await;
        }
        if let Some(cache) = self.key_cache {
            cache.close().await;
        }
        Ok(())
    }
}
