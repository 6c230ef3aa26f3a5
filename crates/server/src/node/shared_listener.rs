//! A listener that two servers use one after the other.

use std::{io, net::SocketAddr, sync::Arc};

use futures::future::BoxFuture;
use quorate_consensus::BoxIo;
use tokio::sync::Mutex;

use crate::Listener;

/// The port stays open until all clones are dropped.
#[derive(Debug, Clone)]
pub(super) struct SharedListener {
    listener: Arc<Mutex<Box<dyn Listener>>>,
    connections_max: usize,
}

// === impl SharedListener ===

impl SharedListener {
    pub(super) fn new(listener: Box<dyn Listener>) -> Self {
        Self {
            connections_max: listener.connections_max(),
            listener: Arc::new(Mutex::new(listener)),
        }
    }
}

impl Listener for SharedListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxIo, SocketAddr)>> {
        // The lock is free once the previous server has stopped.
        Box::pin(async { self.listener.lock().await.accept().await })
    }

    fn connections_max(&self) -> usize {
        self.connections_max
    }
}
