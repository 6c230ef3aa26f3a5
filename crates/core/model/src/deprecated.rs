//! Old names from the first release, so that programs that use them still compile.

use crate::{
    Check, CheckName, CheckOutput, Checks, EffectiveState, EndpointIndex, Endpoints, Instance, InstanceChange,
    InstanceKey, InvalidValue, LeaseTtl, Load, MemberAddress, MemberId, OverrideKind, RemoveAfter, ResolvedInstance,
    WatchTarget, Weight, assigned_probers,
};

/// Old name of [`MemberAddress`].
#[deprecated(note = "renamed to `MemberAddress`")]
pub type DoorAddress = MemberAddress;

/// Old name of [`ResolvedInstance`].
#[deprecated(note = "renamed to `ResolvedInstance`")]
pub type Found = ResolvedInstance;

/// Old name of [`EffectiveState`].
#[deprecated(note = "renamed to `EffectiveState`")]
pub type Standing = EffectiveState;

/// Old name of [`Resync`](crate::Resync).
#[deprecated(note = "renamed to `Resync`")]
pub use crate::Resync as Anew;

/// Old name of [`EndpointIndex`].
#[deprecated(note = "renamed to `EndpointIndex`")]
pub type EndpointPlace = EndpointIndex;

/// Old name of [`WatchTarget`].
#[deprecated(note = "renamed to `WatchTarget`")]
pub type Watched = WatchTarget;

/// Old name of [`assigned_probers`].
#[deprecated(note = "renamed to `assigned_probers`")]
pub fn assigned(probers: &[MemberId], key: &InstanceKey, name: &CheckName, points: u8) -> Vec<MemberId> {
    assigned_probers(probers, key, name, points)
}

impl ResolvedInstance {
    /// Old name of [`ResolvedInstance::without_overrides`].
    #[deprecated(note = "renamed to `without_overrides`")]
    pub fn undisturbed(instance: impl Into<std::sync::Arc<Instance>>) -> Self {
        Self::without_overrides(instance)
    }
}

impl EffectiveState {
    /// Old name of [`EffectiveState::disabled_by`].
    #[deprecated(note = "renamed to `disabled_by`")]
    #[must_use]
    pub fn taken_out(self, kind: OverrideKind) -> Self {
        self.disabled_by(kind)
    }

    /// Old name of [`EffectiveState::with_weight`].
    #[deprecated(note = "renamed to `with_weight`")]
    #[must_use]
    pub fn weighing(self, weight: Weight) -> Self {
        self.with_weight(weight)
    }
}

impl InstanceChange {
    /// Old name of [`InstanceChange::has_changed`].
    #[deprecated(note = "renamed to `has_changed`")]
    pub fn is_one(&self) -> bool {
        self.has_changed()
    }
}

impl Check {
    /// Old name of [`Check::shares_result_with`].
    #[deprecated(note = "renamed to `shares_result_with`")]
    pub fn finds_the_same(&self, other: &Self) -> bool {
        self.shares_result_with(other)
    }
}

impl Checks {
    /// Old name of [`Checks::check_endpoints`].
    #[deprecated(note = "renamed to `check_endpoints`")]
    pub fn fit(&self, endpoints: &Endpoints) -> Result<(), InvalidValue> {
        self.check_endpoints(endpoints)
    }
}

impl RemoveAfter {
    /// Old name of [`RemoveAfter::default_for`].
    #[deprecated(note = "renamed to `default_for`")]
    #[must_use]
    pub const fn of(ttl: LeaseTtl) -> Self {
        Self::default_for(ttl)
    }
}

impl CheckOutput {
    /// Old name of [`CheckOutput::from_lossy`].
    #[deprecated(note = "renamed to `from_lossy`")]
    #[must_use]
    pub fn cut(text: &str) -> Self {
        Self::from_lossy(text)
    }
}

impl Load {
    /// Old name of [`Load::from_number`].
    #[deprecated(note = "renamed to `from_number`")]
    pub fn from_stated(stated: u32) -> Result<Option<Self>, InvalidValue> {
        Self::from_number(stated)
    }

    /// Old name of [`Load::to_number`].
    #[deprecated(note = "renamed to `to_number`")]
    pub fn to_stated(load: Option<Self>) -> u32 {
        Self::to_number(load)
    }
}
