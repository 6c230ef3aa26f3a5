//! Checks of the repository itself: its layers, its sources and its manual.

mod dependencies;
mod documents;
pub(crate) mod layers;
pub(crate) mod links;
mod manual;
mod planted_bugs;
mod tidy;
pub(crate) mod tree;
mod workflows;
