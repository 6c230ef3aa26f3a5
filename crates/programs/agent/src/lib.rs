//! Registers programs that know nothing of Quorate, and checks them on their host.
//!
//! [`Agent`] keeps the services of a directory of definition files registered, and [`Wrapper`] the instance of one
//! command. Both are ordinary clients of the cluster. See docs/adr/0040-agent.md.

mod agent;
mod definition;
mod directory;
mod exclusion;
mod host;
mod identity;
mod listeners;
mod monitor;
mod registrar;
mod script;
mod secret;
mod service;
mod trust;
mod wrapper;

pub use agent::{Agent, AgentOptions, Stop};
pub use directory::{Directory, Message, Severity, Validation};
pub use host::{Host, Log};
pub use script::ProcessGroup;
pub use wrapper::{Wrapper, WrapperOptions};
