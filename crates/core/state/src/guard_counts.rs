//! Cache of the numbers of raised guards that callers may see. Each response header contains one.

use std::{collections::BTreeMap, sync::Arc};

use imbl::{OrdMap, ordmap::DiffItem};
use quorate_model::{GuardScope, ReadableServices, ServicePattern};

use crate::{State, guards::GuardState};

/// The cached sets of patterns. Tokens with the same roles share one.
const ENTRIES_MAX: usize = 4_096;

/// The product of changed guards and entries above which counting on demand is preferred to an update.
const UPDATE_COST_MAX: usize = 1 << 16;

/// Caches [`State::visible_guard_count`]. It is not replicated, and accepts views in any order.
#[derive(Debug, Default)]
pub struct GuardCounts {
    /// The guards that `counts` describes.
    states: OrdMap<GuardScope, GuardState>,
    counts: BTreeMap<Arc<[ServicePattern]>, usize>,
}

impl GuardCounts {
    /// The number for a caller. If it is cached, the cost depends only on the changes of guards since the last call.
    pub fn count(&mut self, state: &State, readable: &ReadableServices) -> usize {
        let ReadableServices::Matching(patterns) = readable else {
            return state.raised_guard_count();
        };
        if !self.states.ptr_eq(state.guards().states()) {
            self.update(state.guards().states());
        }
        if let Some(count) = self.counts.get(patterns) {
            return *count;
        }
        if self.counts.len() >= ENTRIES_MAX {
            self.counts.pop_last();
        }
        let count = state.visible_guard_count(readable);
        self.counts.insert(Arc::clone(patterns), count);
        count
    }

    fn update(&mut self, states: &OrdMap<GuardScope, GuardState>) {
        let before = std::mem::replace(&mut self.states, states.clone());
        let raised = |guard: &GuardState| usize::from(guard.raised().is_some());
        for (index, change) in before.diff(states).enumerate() {
            if index * self.counts.len() > UPDATE_COST_MAX {
                self.counts.clear();
                return;
            }
            let (scope, removed, added) = match change {
                DiffItem::Add(scope, new) => (scope, 0, raised(new)),
                DiffItem::Update { old, new } => (new.0, raised(old.1), raised(new.1)),
                DiffItem::Remove(scope, old) => (scope, raised(old), 0),
            };
            for (patterns, count) in &mut self.counts {
                if ReadableServices::Matching(Arc::clone(patterns)).shows_guard(scope) {
                    *count = (*count + added).saturating_sub(removed);
                }
            }
        }
    }
}
