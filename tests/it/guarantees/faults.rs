//! Faults of real processes, sockets and disks under load: no acknowledged write is lost, and all members agree.
//!
//! A [`storm`] injects each kind of fault into a cluster, in an order given by its seed. Each fault must have a visible
//! effect, writes must be acknowledged before and after it, and then every member must have all acknowledged writes.
//! [`coverage`] lists how often each kind must occur. The [`long_run`] does the same for hours, and measures how soon
//! writes resume.

mod coverage;
mod inject;
mod kind;
mod long_run;
mod recorded_clients;
mod round;
mod storm;
mod testbed;
