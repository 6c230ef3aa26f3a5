//! Sends the end of the validity of a lock from `lock run` to its supervisor.
//!
//! A deadline is a reading of [`SystemClock`], which is the same in all processes, so a late message extends nothing.
//!
//! The socket is the standard input of the supervisor: no other descriptor can be inherited without `unsafe` code. So
//! the first message contains the standard input for the command.

use std::{
    io::{self, IoSlice, IoSliceMut, Read as _, Write as _},
    mem::MaybeUninit,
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
};
use tokio::time::sleep;

use super::POLL_INTERVAL;

/// The end of `lock run`. Dropping it ends the command.
pub(crate) struct DeadlineSender(UnixStream);

/// The end of the supervisor.
pub(super) struct DeadlineReceiver {
    socket: UnixStream,
    deadline: Duration,
}

// === impl DeadlineSender ===

impl DeadlineSender {
    /// Also returns the standard input for the supervisor.
    pub(super) fn open(deadline: Duration) -> io::Result<(Self, OwnedFd)> {
        let (socket, other) = UnixStream::pair()?;
        socket.set_nonblocking(true)?;
        let (stdin, bytes) = (io::stdin(), encode(deadline));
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
}

// === impl DeadlineReceiver ===

impl DeadlineReceiver {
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
        let deadline = decode(bytes);
        Ok((Self { socket, deadline }, stdin))
    }

    /// Returns the time until the newest deadline, or the reason why the command must not run.
    pub(super) fn time_left(&mut self) -> Result<Duration, &'static str> {
        // Before the messages: after a pause between the two, an old deadline would meet a new time.
        let now = SystemClock.now();
        let mut bytes = [0; 8];
        loop {
            match self.socket.read_exact(&mut bytes) {
                Ok(()) => self.deadline = decode(bytes),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(_) => return Err("`lock run` was killed"),
            }
        }
        let left = self.deadline.checked_sub(now);
        left.ok_or("the lock was not renewed within its TTL")
    }

    /// Completes when the command must end, with the reason.
    pub(super) async fn expired(&mut self) -> &'static str {
        loop {
            match self.time_left() {
                Ok(left) => sleep(left.min(POLL_INTERVAL)).await,
                Err(reason) => return reason,
            }
        }
    }
}

fn encode(deadline: Duration) -> [u8; 8] {
    u64::try_from(deadline.as_millis()).unwrap_or_default().to_ne_bytes()
}

fn decode(bytes: [u8; 8]) -> Duration {
    Duration::from_millis(u64::from_ne_bytes(bytes))
}
