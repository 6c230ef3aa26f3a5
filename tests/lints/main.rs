//! Checks of the repository itself: its layers, its sources and its documents. `.ci/run` runs them with the other lints.

mod alerts;
mod dependencies;
mod documents;
mod layers;
mod links;
mod planted_bugs;
mod tidy;
