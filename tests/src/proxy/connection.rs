//! Forwards the data of one connection.

use std::{sync::atomic::Ordering, time::Duration};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy, sink},
    net::{
        TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    sync::{mpsc, watch},
    time::{Instant, sleep, sleep_until},
};

use super::{Cut, Direction, ProxySettings, Shared, TrafficMode};

/// Bytes read at a time. Small, so that rate limits are smooth and resets cut responses.
const PIECE_BYTES: usize = 4 << 10;

/// Queued pieces in one direction: enough for a delay of half a second.
const QUEUE_LEN: usize = 1 << 10;

/// Data in flight, and when to forward it.
struct Piece {
    due: Instant,
    bytes: Vec<u8>,
}

/// Forwards one direction of a connection.
struct Forwarder<'a> {
    direction: Direction,
    settings: watch::Receiver<ProxySettings>,
    shared: &'a Shared,
}

/// Forwards both directions until both are closed or the connection is cut.
pub(super) async fn run(
    mut client: TcpStream,
    mut server: TcpStream,
    settings: watch::Receiver<ProxySettings>,
    shared: &Shared,
) {
    let cuts = settings.borrow().cuts;
    let _ = (client.set_nodelay(true), server.set_nodelay(true));
    let forwarder = |direction| Forwarder {
        direction,
        settings: settings.clone(),
        shared,
    };
    let mut all = settings.clone();
    let end = {
        let (from_client, to_client) = client.split();
        let (from_server, to_server) = server.split();
        let requests = forwarder(Direction::ToServer).run(from_client, to_server);
        let responses = forwarder(Direction::ToClient).run(from_server, to_client);
        tokio::select! {
            biased;
            Ok(settings) = all.wait_for(|settings| settings.cuts > cuts) => Err(settings.cut),
            end = async { tokio::try_join!(requests, responses) } => end.map(|_| ()),
            else => return,
        }
    };
    match end {
        Ok(()) => {}
        Err(Cut::Reset) => {
            shared.counts.resets.fetch_add(1, Ordering::Relaxed);
            reset(client);
            reset(server);
        }
        Err(Cut::HalfOpen) => {
            shared.counts.half_open.fetch_add(1, Ordering::Relaxed);
            reset(server);
            // Until the client notices and closes the connection.
            let _ = copy(&mut client, &mut sink()).await;
        }
    }
}

/// Closes a connection with a reset.
pub(super) fn reset(stream: TcpStream) {
    // Without this option, the connection would be closed normally.
    let _ = stream.set_zero_linger();
    drop(stream);
}

// === impl Forwarder ===

impl Forwarder<'_> {
    /// Forwards all data and the end of the stream.
    async fn run(self, from: ReadHalf<'_>, to: WriteHalf<'_>) -> Result<(), Cut> {
        let (sender, receiver) = mpsc::channel(QUEUE_LEN);
        let settings = self.settings.clone();
        let direction = self.direction;
        tokio::try_join!(
            read_pieces(from, sender, settings, direction),
            self.write_pieces(to, receiver)
        )
        .map(|_| ())
    }

    async fn write_pieces(mut self, mut to: WriteHalf<'_>, mut pieces: mpsc::Receiver<Piece>) -> Result<(), Cut> {
        let counts = &self.shared.counts;
        while let Some(piece) = pieces.recv().await {
            if piece.due > Instant::now() {
                counts.delayed.fetch_add(1, Ordering::Relaxed);
                sleep_until(piece.due).await;
            }
            if self.mode() == TrafficMode::BlackHole {
                counts.held.fetch_add(1, Ordering::Relaxed);
                let direction = self.direction;
                let is_over = |settings: &ProxySettings| settings.mode(direction) != TrafficMode::BlackHole;
                self.settings.wait_for(is_over).await.map_err(|_| Cut::Reset)?;
            }
            let forwarded = self.before_reset(&piece.bytes);
            // Count first: a test may compare the counters as soon as it has received the data.
            let count = counts.forwarded(self.direction);
            count.fetch_add(forwarded.len() as u64, Ordering::Relaxed);
            to.write_all(forwarded).await.map_err(|_| Cut::Reset)?;
            if forwarded.len() < piece.bytes.len() {
                return Err(Cut::Reset);
            }
            if let TrafficMode::Throttled { bytes_per_s } = self.mode() {
                counts.throttled.fetch_add(1, Ordering::Relaxed);
                let bytes = u32::try_from(piece.bytes.len()).expect("pieces are small");
                sleep(Duration::from_secs(1) * bytes / u32::try_from(bytes_per_s).unwrap_or(u32::MAX)).await;
            }
        }
        // The other direction may continue.
        let _ = to.shutdown().await;
        Ok(())
    }

    fn mode(&self) -> TrafficMode {
        self.settings.borrow().mode(self.direction)
    }

    /// The part of a piece that may be forwarded before a reset.
    fn before_reset<'a>(&self, bytes: &'a [u8]) -> &'a [u8] {
        let TrafficMode::ResetAfter { .. } = self.mode() else {
            return bytes;
        };
        let needed = bytes.len() as u64;
        let subtract = |left: u64| Some(left.saturating_sub(needed));
        let left = &self.shared.reset_budget;
        let before = left.try_update(Ordering::Relaxed, Ordering::Relaxed, subtract);
        let forwarded = before.unwrap_or_default().min(needed);
        &bytes[..usize::try_from(forwarded).expect("at most the length of the piece")]
    }
}

/// Reads until the end of the stream, and sets the due time of each piece.
async fn read_pieces(
    mut from: ReadHalf<'_>,
    pieces: mpsc::Sender<Piece>,
    settings: watch::Receiver<ProxySettings>,
    direction: Direction,
) -> Result<(), Cut> {
    let mut buffer = vec![0; PIECE_BYTES];
    loop {
        let len = from.read(&mut buffer).await.map_err(|_| Cut::Reset)?;
        let delay = match settings.borrow().mode(direction) {
            TrafficMode::Delayed(delay) => delay,
            TrafficMode::Forward
            | TrafficMode::Throttled { .. }
            | TrafficMode::BlackHole
            | TrafficMode::ResetAfter { .. } => Duration::ZERO,
        };
        let piece = Piece {
            due: Instant::now() + delay,
            bytes: buffer[..len].to_vec(),
        };
        if len == 0 || pieces.send(piece).await.is_err() {
            return Ok(());
        }
    }
}
