//! When this member has last heard from each member, also from those that were removed recently.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::{Mutex, MutexGuard};
use quorate_model::MemberId;

/// Times are on the clock of this member.
#[derive(Debug, Default)]
pub(super) struct Contacts(Mutex<BTreeMap<MemberId, Contact>>);

#[derive(Debug)]
struct Contact {
    /// The last contact, or else when this process has learned of the member.
    heard_at: Duration,
    /// The last contact before the latest silence, and the last time of that silence.
    silence: Option<(Duration, Duration)>,
}

impl Contacts {
    /// Records the current members, each with whether it is heard. Returns how long each member has been silent. A
    /// removed member is included for `retention`.
    pub(super) fn update(
        &self,
        members: &[(MemberId, bool)],
        now: Duration,
        retention: Duration,
    ) -> BTreeMap<MemberId, Duration> {
        let mut contacts = self.lock();
        for (member, is_heard) in members {
            let contact = contacts.entry(*member).or_insert(Contact {
                heard_at: now,
                silence: None,
            });
            if *is_heard {
                contact.heard_at = now;
            } else {
                contact.silence = Some((contact.heard_at, now));
            }
        }
        let is_member = |id: &MemberId| members.iter().any(|(member, _)| member == id);
        contacts.retain(|id, contact| is_member(id) || now <= contact.heard_at + retention);
        let silences = contacts.iter().map(|(id, it)| (*id, now.saturating_sub(it.heard_at)));
        silences.collect()
    }

    /// The last contact with the process of a member before the one that has started at `restarted_at`.
    pub(super) fn before_restart(&self, member: MemberId, restarted_at: Duration, slack: Duration) -> Duration {
        let silence = self.lock().get(&member).and_then(|contact| contact.silence);
        let silence = silence.filter(|(from, to)| (*from..=*to + slack).contains(&restarted_at));
        silence.map_or(restarted_at, |(from, _)| from)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<MemberId, Contact>> {
        self.0.lock()
    }
}
