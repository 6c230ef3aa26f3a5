//! How clusters form, and how their members change.

#[cfg(feature = "long")]
mod addresses;
pub(crate) mod bootstrapping;
mod can_stop;
mod change;
#[cfg(feature = "long")]
mod churn;
#[cfg(feature = "long")]
mod join;
mod keep;
mod names;
#[cfg(feature = "long")]
mod readiness;
#[cfg(feature = "long")]
mod rejoin;
#[cfg(feature = "long")]
mod removal;
mod replace;
#[cfg(feature = "long")]
pub(crate) mod spares;
