//! The socket between a supervisor and its caller, which sends signals and the end of the validity of a lock.
//!
//! A deadline is a reading of [`SystemClock`], which is the same in all processes, so a late message extends nothing.
//!
//! The socket is the standard input of the supervisor: no other descriptor can be inherited without `unsafe` code. So
//! the first message contains the standard input for the command.

use std::{
    collections::VecDeque,
    future::pending,
    io::{self, IoSlice, IoSliceMut, Read as _, Write as _},
    mem::MaybeUninit,
    net::Shutdown,
    os::{
        fd::{AsFd as _, OwnedFd},
        unix::net::UnixStream,
    },
    time::Duration,
};

use quorate_model::Clock as _;
use quorate_server::SystemClock;
use rustix::{
    cmsg_space,
    io::{FdFlags, fcntl_setfd},
    net::{
        RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
        recvmsg, sendmsg,
    },
    process::Signal,
};
use tokio::{
    io::{AsyncReadExt as _, Interest},
    task::yield_now,
    time::timeout,
};

use super::{POLL_INTERVAL, forwarded};

/// A message is a number: below this one that of a signal, and otherwise a deadline in milliseconds.
const DEADLINE_MIN: u64 = forwarded::NUMBER_MAX as u64 + 1;

/// A request of the caller.
pub(super) enum Event {
    /// The caller has received a signal for the command.
    Signal(Signal),
    /// The command must end, for this reason.
    End(&'static str),
}

/// The end of the caller. Dropping it ends the command.
pub(crate) struct SupervisorChannel(UnixStream);

/// The end of the supervisor.
pub(super) struct CallerChannel {
    socket: UnixStream,
    /// The same socket, only for waiting: reads through the runtime could miss the newest deadline.
    readiness: tokio::net::UnixStream,
    deadline: Duration,
    signals: VecDeque<Signal>,
}

// === impl SupervisorChannel ===

impl SupervisorChannel {
    /// Also returns the standard input for the supervisor.
    pub(super) fn open(deadline: Duration) -> io::Result<(Self, OwnedFd)> {
        let (socket, other) = UnixStream::pair()?;
        socket.set_nonblocking(true)?;
        let stdin = io::stdin();
        let bytes = encode(deadline);
        let descriptors = [stdin.as_fd()];
        let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&descriptors));
        sendmsg(&socket, &[IoSlice::new(&bytes)], &mut control, SendFlags::empty())?;
        Ok((Self(socket), other.into()))
    }

    /// Never blocks. If the supervisor was paused until the socket is full, it ends the command when it continues.
    pub(crate) fn send(&self, deadline: Duration) {
        let _is_full_or_closed = (&self.0).write_all(&encode(deadline));
    }

    /// Lets the supervisor pass a signal on, unless the terminal has sent it to the command already.
    pub(super) fn send_signal(&self, signal: Signal) {
        let _is_full_or_closed = (&self.0).write_all(&u64::from(signal.as_raw().cast_unsigned()).to_ne_bytes());
    }

    /// Completes when the command has exited. Its remaining processes may still run.
    pub(super) async fn command_exited(&self) {
        match self.0.try_clone().and_then(tokio::net::UnixStream::from_std) {
            Ok(mut socket) => _ = socket.read_u8().await,
            Err(_) => pending().await,
        }
    }
}

// === impl CallerChannel ===

impl CallerChannel {
    /// Also returns the standard input for the command.
    pub(super) fn open() -> io::Result<(Self, OwnedFd)> {
        let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
        let mut bytes = [0; 8];
        let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        recvmsg(
            &socket,
            &mut [IoSliceMut::new(&mut bytes)],
            &mut control,
            RecvFlags::empty(),
        )?;
        let Some(RecvAncillaryMessage::ScmRights(mut descriptors)) = control.drain().next() else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        let stdin = descriptors.next().ok_or(io::ErrorKind::InvalidData)?;
        fcntl_setfd(&stdin, FdFlags::CLOEXEC)?;
        socket.set_nonblocking(true)?;
        let channel = Self {
            readiness: tokio::net::UnixStream::from_std(socket.try_clone()?)?,
            socket,
            deadline: Duration::from_millis(u64::from_ne_bytes(bytes)),
            signals: VecDeque::new(),
        };
        Ok((channel, stdin))
    }

    pub(super) fn report_exit(&self) {
        let _is_closed = self.socket.shutdown(Shutdown::Write);
    }

    /// Returns the time until the newest deadline, or the reason why the command must not run.
    pub(super) fn time_left(&mut self) -> Result<Duration, &'static str> {
        // Before the messages: after a pause between the two, an old deadline would meet a new time.
        let now = SystemClock.now();
        let mut bytes = [0; 8];
        loop {
            match self.socket.read_exact(&mut bytes) {
                Ok(()) => match u64::from_ne_bytes(bytes) {
                    ms @ DEADLINE_MIN.. => self.deadline = Duration::from_millis(ms),
                    number => (self.signals).extend(i32::try_from(number).ok().and_then(forwarded::from_number)),
                },
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(_) => return Err("`lock run` was killed"),
            }
        }
        let left = self.deadline.checked_sub(now);
        left.ok_or("the lock was not renewed within its TTL")
    }

    /// Waits for the next request. Cancel safe.
    pub(super) async fn next(&mut self) -> Event {
        loop {
            let left = match self.time_left() {
                Ok(left) => left,
                Err(reason) => return Event::End(reason),
            };
            // Lets the runtime first deliver the copy of a signal that the terminal has sent to this process.
            yield_now().await;
            if let Some(signal) = self.signals.pop_front() {
                return Event::Signal(signal);
            }
            let _has_timed_out = timeout(left.min(POLL_INTERVAL), self.readiness.readable()).await;
            let clear = || Err::<(), _>(io::ErrorKind::WouldBlock.into());
            let _would_block = self.readiness.try_io(Interest::READABLE, clear);
        }
    }
}

fn encode(deadline: Duration) -> [u8; 8] {
    let ms = u64::try_from(deadline.as_millis()).unwrap_or(u64::MAX);
    ms.max(DEADLINE_MIN).to_ne_bytes()
}
