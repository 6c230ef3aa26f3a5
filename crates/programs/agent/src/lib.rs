//! Registers programs that know nothing of Quorate, and checks them on their host.
//!
//! [`Agent`] keeps the services of a directory of definition files registered, and [`Wrapper`] the instance of one
//! command. Both are ordinary clients of the cluster.
//!
//! - The incarnations of the agent's leases are hashes of its host name, machine id, address, directory and TTL.
//!   Granting a lease is idempotent, so a new process gets the leases of its predecessor without a file, and its
//!   instances keep their generations, results and drains. Without the address, clones of a machine would share their
//!   leases.
//! - A lease holds many instances: they fail together anyway, and guards count instances.
//! - The signal tells a stop from a restart, which needs no connection to systemd.
//! - The command of `run` stays in the process group of its caller, so Ctrl-C reaches it before the drain. A group of
//!   its own would need the terminal, and the wrapper would then not see Ctrl-C at all.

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
