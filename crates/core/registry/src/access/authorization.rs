//! The registry on behalf of one caller. All reads and writes of callers go through this type, which judges them.

use std::{future, slice, sync::Arc, time::Duration};

use async_recursion::async_recursion as boxed;
use quorate_consensus::ClusterView;
use quorate_model::{AnyPermission, Clock, Consistency, Epoch, ErasedArc, LeaseId, Revision, ServiceKey};
use quorate_state::{Authorization, State, applied_entry::Author};

use crate::{
    CallerKey, Error, Header, Leader, Registry,
    access::{Caller, Grants, Judge, Needs, OpenCall, Refusal, TokenProblem, needs::target_of_refusal},
    deadline::Deadline,
    read::ReadView,
    registry::Shared,
};

/// How long a refusal may wait for its confirmation. Without a quorum, the current view judges known callers.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a request may wait for the keys of an issuer before that.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(3);

/// The registry on behalf of one caller. Cheap to clone.
///
/// Front ends get one for each request or stream from [`Registry::on_behalf_of`], and call it with types of the model.
/// It leads to the requests of each subject, such as [`CallerRegistry::keys`]. Each request judges the caller again, so that no front end can omit a
/// check or keep a permission that was taken away. A read is judged by the view that answers it, and returns only what
/// the caller may read. A write is judged, admitted, audited and then sent to the leader.
///
/// Each operation has a time limit, `time_left`.
#[derive(Debug, Clone)]
pub struct CallerRegistry {
    pub(crate) shared: ErasedArc<Shared>,
    pub(crate) caller: Caller,
    pub(super) _token_use: Option<OpenCall>,
    /// Whether a write may remove the last way to administer the cluster.
    pub(super) may_lock_out: bool,
}

/// The result of judging a caller by one view.
struct Judgement {
    /// The refusal of each need; none if it is met.
    refusals: Vec<Option<Refusal>>,
    grants: Grants,
}

// === impl Judgement ===

impl Judgement {
    fn has_refusal(&self) -> bool {
        self.refusals.iter().any(Option::is_some)
    }

    /// Without a confirmation, an unknown token may be new. Its client has to use another member, and must not give up.
    fn check_final(&self, is_confirmed: bool) -> Result<(), Error> {
        let may_be_new = |it: &Refusal| matches!(it, Refusal::Token(problem) if problem.may_be_new_token());
        if is_confirmed || !self.refusals.iter().flatten().any(may_be_new) {
            return Ok(());
        }
        Err(Error::UnconfirmedToken)
    }
}

// === impl Registry ===

impl Registry {
    /// The operations of the registry, with the permissions of `caller`.
    pub fn on_behalf_of(&self, caller: Caller) -> CallerRegistry {
        CallerRegistry {
            shared: self.shared.clone(),
            _token_use: self.shared.token_uses.begin_call(&caller),
            may_lock_out: false,
            caller,
        }
    }
}

// === impl CallerRegistry ===

impl CallerRegistry {
    /// The response header for a view.
    pub(crate) fn header(&self, view: &ReadView) -> Header {
        let consensus = &self.shared.consensus;
        let identity = consensus.identity();
        let ClusterView {
            term,
            leader,
            members_index,
        } = consensus.cluster_view();
        let leader = leader.map(|(id, client_address)| Leader { id, client_address });
        Header {
            cluster_id: identity.cluster_id,
            epoch: view.state.cluster().map_or(Epoch::ZERO, |cluster| cluster.epoch),
            member_id: identity.member_id,
            term,
            revision: view.state.revision(),
            leader,
            staleness: view.staleness,
            guards_raised: self.operator().visible_guard_count(&view.state),
            members_index,
        }
    }

    /// Returns a view with the requested consistency by which the caller has `permission`, and all its permissions.
    pub(crate) async fn authorize_read(
        &self,
        permission: impl Into<Needs>,
        consistency: Consistency,
        deadline: &Deadline,
    ) -> Result<(ReadView, Grants), Error> {
        self.authorized_view([permission.into()], consistency, deadline).await
    }

    #[boxed]
    async fn authorized_view(
        &self,
        needs: [Needs; 1],
        consistency: Consistency,
        deadline: &Deadline,
    ) -> Result<(ReadView, Grants), Error> {
        self.ensure_caught_up_once(deadline).await?;
        let mut view = self.shared.reader.read(consistency, deadline).await?;
        let mut judged = self.judge(&needs, &view.state);
        let is_confirmed = judged.has_refusal() && self.confirm(deadline).await;
        if is_confirmed {
            view = self.shared.reader.current_view();
            judged = self.judge(&needs, &view.state);
        }
        self.record_refusals(&needs, &judged, is_confirmed, deadline).await?;
        judged.check_final(is_confirmed)?;
        match judged.refusals.into_iter().flatten().next() {
            Some(refusal) => Err(refusal.into()),
            None => Ok((view, judged.grants)),
        }
    }

    /// Requires a permission for each of some services that come from the state, and not from the request. If the caller
    /// may not read the refused service, only the audit names it, and the error names the permission `covering`.
    #[boxed]
    pub(crate) async fn authorize_found(
        &self,
        found: Vec<(ServiceKey, AnyPermission)>,
        covering: AnyPermission,
        deadline: &Deadline,
    ) -> Result<(), Error> {
        let readable = self.grants(&self.shared.consensus.view()).readable();
        let mut visible = Needs::default();
        let mut hidden = Needs::default();
        for (service, permission) in found {
            let needs = if readable.contains(&service) {
                &mut visible
            } else {
                &mut hidden
            };
            needs.permissions.push(permission);
        }
        if !visible.permissions.is_empty() {
            self.authorize_read(visible, Consistency::Stale, deadline).await?;
        }
        if hidden.permissions.is_empty() {
            return Ok(());
        }
        match self.authorize_read(hidden, Consistency::Stale, deadline).await {
            Err(Error::PermissionDenied { .. }) => Err(Refusal::Permission(covering).into()),
            authorized => authorized.map(drop),
        }
    }

    /// Returns the authorization for the log entry of a write.
    pub(crate) async fn authorize_write(&self, needs: &Needs, deadline: &Deadline) -> Result<Authorization, Error> {
        let (mut verdicts, access) = self.authorize_each(slice::from_ref(needs), deadline).await?;
        verdicts.pop().transpose()?;
        Ok(access)
    }

    /// The same for several writes, each with its own verdict.
    #[boxed]
    pub(crate) async fn authorize_each(
        &self,
        needs: &[Needs],
        deadline: &Deadline,
    ) -> Result<(Vec<Result<(), Error>>, Authorization), Error> {
        self.ensure_caught_up_once(deadline).await?;
        let mut state = self.shared.reader.current_view().state;
        let mut judged = self.judge(needs, &state);
        // A lease that this member does not know yet may have instances.
        let is_unknown = |lease: &LeaseId| state.lease(*lease).is_none();
        let needs_newer_view =
            state.access().is_enforced() && needs.iter().flat_map(|needs| &needs.leases).any(is_unknown);
        let is_confirmed = (judged.has_refusal() || needs_newer_view) && self.confirm(deadline).await;
        if is_confirmed {
            state = self.shared.reader.current_view().state;
            judged = self.judge(needs, &state);
        }
        self.record_refusals(needs, &judged, is_confirmed, deadline).await?;
        judged.check_final(is_confirmed)?;
        let verdicts = judged.refusals.into_iter();
        let verdicts = verdicts.map(|refusal| refusal.map_or(Ok(()), |refusal| Err(refusal.into())));
        let Author { sender, address } = self.author(&state);
        let authorization = Authorization {
            rules: state.access().authorization(),
            sender,
            address,
            fan_out_max: None,
        };
        Ok((verdicts.collect(), authorization))
    }

    /// The caller as the timeline names it.
    pub(crate) fn author(&self, state: &State) -> Author {
        Author {
            sender: self.caller.sender(state.access(), self.shared.clock.wall_ms()),
            address: self.caller.source().address.map(|address| address.ip().to_canonical()),
        }
    }

    /// The caller to which limits apply.
    pub fn caller_key(&self) -> CallerKey {
        self.caller.key()
    }

    /// Catches up with the cluster, and with the issuer of a JWT that has an unknown key. Returns false if no quorum
    /// confirms that in time.
    pub(crate) async fn confirm(&self, deadline: &Deadline) -> bool {
        let issuers = self.caller.issuers_to_refresh(self.shared.consensus.view().access());
        if !issuers.is_empty() {
            let refreshing = Box::pin(self.shared.key_refresh.request(issuers));
            let _ = deadline.at_most(REFRESH_TIMEOUT).wait_for(refreshing).await;
        }
        let deadline = deadline.at_most(CONFIRMATION_TIMEOUT);
        self.shared.reader.barrier(&deadline).await.is_ok()
    }

    /// Judges the caller by the current view of this member.
    pub(crate) fn judge_current(&self, permission: impl Into<Needs>) -> Result<Grants, Error> {
        let judged = self.judge(&[permission.into()], &self.shared.consensus.view());
        let refusal = judged.refusals.into_iter().flatten().next();
        refusal.map_or(Ok(judged.grants), |refusal| Err(refusal.into()))
    }

    /// Fails if access is enforced, and the caller of an open stream has lost `permission`.
    pub(crate) fn check_still_allowed(&self, permission: impl Into<Needs>) -> Result<(), Error> {
        if self.shared.consensus.view().access().is_enforced() {
            self.judge_current(permission)?;
        }
        Ok(())
    }

    /// The permissions of the caller in a state, for the parts of responses that are omitted without a permission.
    /// Records no refusal.
    pub(crate) fn grants(&self, state: &State) -> Grants {
        if !state.access().is_enforced() {
            return Grants::Everything;
        }
        Judge::new(&self.caller, state, self.shared.clock.wall_ms()).into_grants()
    }

    /// Whether access is enforced, and the token of the caller has ended without a change of the access rules: it was
    /// the administrator token of this member, or that of a login.
    pub(crate) fn has_lost_token(&self) -> bool {
        if self.caller.identity().is_none() && !self.caller.has_replaced_admin_token() {
            return false;
        }
        let state = self.shared.consensus.view();
        state.access().is_enforced() && (self.caller.is_administrator() || self.caller.has_logged_out(state.access()))
    }

    /// Waits until the administrator token that the caller presented is removed or replaced while access is enforced,
    /// and returns the error for its stream. No log entry announces that, so a stream or a blocking query waits for this
    /// beside the changes of the state. Never returns for other callers. Cancel-safe.
    pub async fn admin_token_revoked(&self) -> Error {
        self.caller.admin_token_replaced().await;
        if !self.has_lost_token() {
            // Enforcing access changes the state.
            future::pending::<()>().await;
        }
        Refusal::Token(TokenProblem::Unknown).into()
    }

    /// The revision of the access rules in force; none if the cluster has never enforced access.
    pub(crate) fn access_rules(&self) -> Option<Revision> {
        self.shared.consensus.view().access().authorization()
    }

    /// The wall-clock time at which the caller's token expires, if access is enforced.
    pub(crate) fn token_expiry_ms(&self) -> Option<u64> {
        let state = self.shared.consensus.view();
        let access = Some(state.access()).filter(|access| access.is_enforced())?;
        self.caller.expires_at_ms(access)
    }

    pub(crate) fn deadline(&self, time_left: Duration) -> Deadline {
        self.shared.deadline(time_left)
    }

    /// The clock of the node.
    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.shared.clock
    }

    /// Judges the caller by one view. While access is not enforced, only records refusals.
    fn judge(&self, needs: &[Needs], state: &State) -> Judgement {
        let mut judge = Judge::new(&self.caller, state, self.shared.clock.wall_ms());
        if state.access().is_enforced() {
            return Judgement {
                refusals: needs.iter().map(|needs| judge.check(needs).err()).collect(),
                grants: judge.into_grants(),
            };
        }
        // Consecutive items of a batch often have the same needs.
        for equal in needs.chunk_by(|one, next| one == next) {
            if let Err(refusal) = judge.check(&equal[0]) {
                self.note_refusals(&equal[0], &refusal, equal.len() as u64);
            }
        }
        Judgement {
            refusals: vec![None; needs.len()],
            grants: Grants::Everything,
        }
    }

    /// Records the refusals of a request, in one event of the audit. `refusals` has an element for each of `needs`.
    async fn record_refusals(
        &self,
        needs: &[Needs],
        judged: &Judgement,
        is_confirmed: bool,
        deadline: &Deadline,
    ) -> Result<(), Error> {
        let refused = needs.iter().zip(&judged.refusals);
        let refused: Vec<(&Needs, &Refusal)> = refused
            .filter_map(|(needs, refusal)| Some((needs, refusal.as_ref()?)))
            .collect();
        for (needs, refusal) in &refused {
            self.note_refusal(needs, refusal);
        }
        let Shared { audit, clock, .. } = &*self.shared;
        let targets = || {
            refused
                .iter()
                .map(|(needs, refusal)| target_of_refusal(needs, refusal))
                .collect()
        };
        let audit = audit.begin(&self.caller, clock.wall_ms(), targets, deadline).await?;
        let unconfirmed = judged.check_final(is_confirmed).err();
        audit.finish_each(|index| Err(unconfirmed.clone().unwrap_or_else(|| refused[index].1.clone().into())));
        Ok(())
    }

    pub(crate) fn note_refusal(&self, needs: &Needs, refusal: &Refusal) {
        self.note_refusals(needs, refusal, 1);
    }

    fn note_refusals(&self, needs: &Needs, refusal: &Refusal, count: u64) {
        if self.caller.source().is_member_task() || *refusal == Refusal::Token(TokenProblem::OutdatedJwt) {
            return;
        }
        let now = self.shared.clock.now();
        self.shared
            .refused_callers
            .note(&self.caller, needs, refusal, count, now);
    }

    /// Waits until this member has caught up with the cluster once since its start, if it may have missed that a caller
    /// lost its permissions: it is new, or the cluster has tokens. Otherwise it serves stale reads at once.
    async fn ensure_caught_up_once(&self, deadline: &Deadline) -> Result<(), Error> {
        let Shared {
            reader,
            had_state_at_start,
            ..
        } = &*self.shared;
        if reader.fresh_as_of().is_some() {
            return Ok(());
        }
        let may_have_missed_changes = !had_state_at_start || reader.current_view().state.access().is_in_use();
        if may_have_missed_changes {
            reader.barrier(deadline).await?;
        }
        Ok(())
    }
}
