//! The part of the consensus API that requests use, as a trait, so that tests can replace it.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use quorate_consensus::{
    Applied, Confirmation, Consensus, ProposeError, ProposedCommand, ReadIndexError, SilentMember, Stopping,
};
use quorate_model::{LogIndex, LogTime, MemberId};
use quorate_state::State;

/// See the methods of [`Consensus`].
pub(crate) trait ConsensusApi: Clone + Send + Sync + 'static {
    fn leader(&self) -> Option<MemberId>;

    fn is_isolated(&self) -> bool;

    fn may_be_isolated(&self) -> bool;

    fn is_outpaced(&self) -> bool;

    fn is_reached_by_leader(&self) -> bool;

    /// Whether the leader responds to this member.
    fn leader_responds(&self) -> bool;

    fn wait_leader(&self) -> impl Future<Output = ()> + Send;

    fn propose(
        &self,
        leader: MemberId,
        command: Bytes,
        time_left: Duration,
    ) -> impl Future<Output = Result<Applied, ProposeError>> + Send;

    fn propose_all(
        &self,
        leader: MemberId,
        commands: Vec<ProposedCommand>,
        time_left: Duration,
    ) -> impl Future<Output = Vec<Result<Applied, ProposeError>>> + Send;

    fn leader_changed(&self, than: MemberId) -> impl Future<Output = ()> + Send;

    fn wait_replaced(&self, leader: MemberId) -> impl Future<Output = ()> + Send;

    fn read_index(
        &self,
        leader: MemberId,
        time_left: Duration,
    ) -> impl Future<Output = Result<LogIndex, ReadIndexError>> + Send;

    fn next_confirmation(&self) -> impl Future<Output = Option<Confirmation>> + Send;

    fn wait_applied(&self, index: LogIndex) -> impl Future<Output = Result<(), Stopping>> + Send;

    fn view(&self) -> Arc<State>;

    fn log_time(&self) -> LogTime;

    fn silent_members(&self) -> Vec<SilentMember>;
}

impl ConsensusApi for Consensus {
    fn leader(&self) -> Option<MemberId> {
        self.leader()
    }

    fn is_isolated(&self) -> bool {
        self.monitoring().is_isolated()
    }

    fn may_be_isolated(&self) -> bool {
        self.monitoring().may_be_isolated()
    }

    fn is_outpaced(&self) -> bool {
        self.monitoring().is_outpaced()
    }

    fn is_reached_by_leader(&self) -> bool {
        self.membership().is_reached_by_leader()
    }

    fn leader_responds(&self) -> bool {
        self.membership().leader_responds()
    }

    async fn wait_leader(&self) {
        self.wait_leader().await;
    }

    async fn propose(&self, leader: MemberId, command: Bytes, time_left: Duration) -> Result<Applied, ProposeError> {
        self.propose(leader, command, time_left).await
    }

    async fn propose_all(
        &self,
        leader: MemberId,
        commands: Vec<ProposedCommand>,
        time_left: Duration,
    ) -> Vec<Result<Applied, ProposeError>> {
        self.propose_all(leader, commands, time_left).await
    }

    /// Waits until this member follows another leader than `than`.
    async fn leader_changed(&self, than: MemberId) {
        self.wait_leader_matches(|leader| leader.is_some_and(|leader| leader != than))
            .await;
    }

    fn wait_replaced(&self, leader: MemberId) -> impl Future<Output = ()> + Send {
        self.wait_replaced(leader)
    }

    async fn read_index(&self, leader: MemberId, time_left: Duration) -> Result<LogIndex, ReadIndexError> {
        self.read_index(leader, time_left).await
    }

    async fn next_confirmation(&self) -> Option<Confirmation> {
        self.next_confirmation().await
    }

    async fn wait_applied(&self, index: LogIndex) -> Result<(), Stopping> {
        self.wait_applied(index).await
    }

    fn view(&self) -> Arc<State> {
        self.view()
    }

    fn log_time(&self) -> LogTime {
        self.log_time()
    }

    fn silent_members(&self) -> Vec<SilentMember> {
        self.silent_members()
    }
}
