//! Tells a restored source from a wrong one. Both have another identity than the claim records, but only the restored
//! one has the instances of the copies. The comparison precedes the claim, so a wrong source changes nothing.

use std::{collections::BTreeMap, time::Duration};

use quorate_model::{
    NamespaceName,
    claim::{ClaimAction, ClaimRole},
};
use tokio::time::{Instant, timeout};

use super::{Admission, Claim};
use crate::{
    Error,
    copy::{Format, Items, Key, ROUTING_BITS},
    source::{Event, Source},
    target::Target,
};

/// The pause between comparisons, which read both catalogs. Instances return to a restored source over time.
const PAUSE: Duration = Duration::from_secs(15);

/// A watch reconnects without an error, so the read of the source needs a limit.
const READ_TIME: Duration = Duration::from_secs(120);

/// Whether at least half of the copies have their instance. Ids are not enough: two clouds often use the same.
fn recognizes(copies: &BTreeMap<Key, u64>, items: &Items) -> bool {
    let known = copies.iter().filter(|(key, hash)| {
        matches!(items.get(*key), Some(Some(Ok(item))) if (item.hash & ROUTING_BITS) == (**hash & ROUTING_BITS))
    });
    2 * known.count() >= copies.len()
}

async fn read_all(source: &mut Source) -> Result<Items, Error> {
    loop {
        let event = source.next().await;
        if let Event::Failed(error) = event {
            return Err(error);
        }
        if let Event::All(items) = event {
            return Ok(items);
        }
    }
}

impl Claim {
    /// Keeps a new process from taking the claim while the copies are those of another source.
    pub(crate) async fn check_source(&self, namespace: &NamespaceName) -> Result<(), Error> {
        let is_due = match self.admission.get() {
            Admission::Unknown | Admission::Barred => true,
            Admission::Stopped(at) => at.elapsed() >= PAUSE,
            Admission::Admitted => false,
        };
        if !is_due {
            return Ok(());
        }
        let (status, _) = self.exchange(ClaimAction::Observe).await?;
        let status = status.unwrap_or_default();
        let is_foreign = status.role == ClaimRole::Refused;
        self.has_seen_rival
            .update(|it| it || self.admission.get() == Admission::Barred);
        let is_doubtful = is_foreign || (self.has_seen_rival.get() && status.role == ClaimRole::Vacant);
        if is_foreign && status.is_served {
            self.admission.set(Admission::Barred);
            return Ok(());
        }
        let is_recognized = !is_doubtful || Box::pin(self.compare(namespace)).await?;
        self.admission.set(if is_recognized {
            Admission::Unknown
        } else {
            Admission::Stopped(Instant::now())
        });
        Ok(())
    }

    async fn compare(&self, namespace: &NamespaceName) -> Result<bool, Error> {
        let origin = &self.options.origin;
        let copies = Target::new(&self.to, namespace, origin)?.list().await?.copies;
        if copies.is_empty() {
            // A wrong source would otherwise take the name in an outage of the right one.
            return Ok(!self.has_seen_rival.get());
        }
        Ok(recognizes(&copies, &self.read_source(namespace).await?))
    }

    async fn read_source(&self, namespace: &NamespaceName) -> Result<Items, Error> {
        let format = Format::new(self.options.origin.clone(), &self.to);
        let (mut source, _) = Source::open(&self.from, namespace, format, self.options.namespaces.len()).await?;
        let items = timeout(READ_TIME, Box::pin(read_all(&mut source))).await;
        if let Some(source) = source.quorate() {
            source.close().await;
        }
        items.map_err(|_| self.from.unavailable("it has not sent its instances in time"))?
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use quorate_model::{Endpoint, SpecParts};

    use quorate_model::InstanceSpec;

    use super::*;
    use crate::copy::Desired;

    #[test]
    fn source_needs_half_of_the_copies_with_their_addresses() {
        let endpoint = Endpoint {
            address: "10.0.0.1".parse().unwrap(),
            port: "80".parse().unwrap(),
            protocol: None,
        };
        let spec = InstanceSpec::new(SpecParts::new(endpoint.into())).unwrap();
        let key = |id: char| -> Key { ("web".parse().unwrap(), id.to_string().parse().unwrap()) };
        for (stored, listed, hash, expected) in [
            ("", "a", 1, true),
            ("a", "", 1, false),
            ("a", "b", 1, false),
            ("a", "a", 2, false),
            ("ab", "ac", 1, true),
            ("abc", "ade", 1, false),
        ] {
            let copy = Rc::new(Desired {
                spec: spec.clone(),
                hash,
                node: None,
            });
            let copies = stored.chars().map(|id| (key(id), 1)).collect();
            let items = listed.chars().map(|id| (key(id), Some(Ok(Rc::clone(&copy))))).collect();
            assert_eq!(recognizes(&copies, &items), expected, "{stored} and {listed}");
        }
    }
}
