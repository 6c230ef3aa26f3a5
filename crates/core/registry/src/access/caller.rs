//! Callers, and the credentials that they present.

use std::{
    future,
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use quorate_model::{
    IssuerName, JwtIdentity, JwtProblem, Owner, RoleName, Token, TokenHash, TokenId, TokenSecret, TokenText,
};
use quorate_state::{Access, Sender};
use ring::digest::{SHA256, digest};
use tokio::sync::watch;

use super::{CallerKey, Grants, LoadReporter, jwt::Jwt};

/// The minimum length of an administrator token, in characters. Shorter ones could be guessed.
const ADMIN_TOKEN_LEN_MIN: usize = 32;

/// The caller of a request. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Caller(Arc<Parts>);

#[derive(Debug)]
struct Parts {
    credential: Credential,
    /// The id that was last found for an imported secret. Until then, the number is no valid id.
    imported_id: AtomicU64,
    /// Present if the credential is a JWT.
    jwt: Option<Arc<Jwt>>,
    /// The identity that was first found for a JWT, or for the token of a login. It may be refused.
    identity: OnceLock<Arc<JwtIdentity>>,
    source: RequestSource,
    /// The caller to which limits apply.
    key: CallerKey,
    /// Absent for other credentials, and for tasks of this member that act as its administrator.
    admin_token: Option<PresentedAdminToken>,
    loads: LoadReporter,
    /// Whether the request reads a whole namespace, service by service.
    is_reader: AtomicBool,
}

/// The owner of a credential, which may have expired.
struct Bearer {
    sender: Sender,
    is_blocked: bool,
    valid_from_ms: u64,
    expires_at_ms: Option<u64>,
}

/// The hash of the administrator token that a caller presented, and the token that the member has now.
#[derive(Debug)]
struct PresentedAdminToken {
    presented: TokenHash,
    current: watch::Receiver<Option<AdminToken>>,
}

/// The source of a request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RequestSource {
    /// The name of the operation, for the audit. It is never a text of the client.
    pub method: &'static str,
    /// The address of the client, if it is known.
    pub address: Option<SocketAddr>,
    /// The subject of the client's certificate, if it has one.
    pub certificate: Option<String>,
    /// Whether the client has connected by the name whose certificate is derived from the cluster secret.
    pub is_by_cluster_name: bool,
    /// How the lookups of the request are counted; not at all for operators and for tasks of this member.
    pub label: Option<CallerLabel>,
}

impl RequestSource {
    /// Whether a task of a member is the source. For the limits, such a task has port 0 of an address in 0.0.0.0/16.
    pub(crate) fn is_member_task(&self) -> bool {
        matches!(self.address, Some(SocketAddr::V4(it)) if it.port() == 0 && it.ip().octets().starts_with(&[0, 0]))
    }
}

/// Describes a client in the lists of the callers of services.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallerLabel {
    /// The name of the API.
    pub api: &'static str,
    /// The id that the client has sent.
    pub client: Option<Owner>,
    /// Whether it has sent a token. The default token of a port names no caller.
    pub has_own_token: bool,
}

/// The credential of a caller. Contains no secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Credential {
    /// None.
    None,
    /// A token of the cluster. Whether it is valid depends on the state.
    Token(TokenId, TokenHash),
    /// A text that may be an imported secret, or that of a login.
    Imported(TokenHash),
    /// A JWT.
    Jwt,
    /// The administrator token of this member.
    Administrator,
    /// A text that is not a token.
    Malformed,
}

/// The reason why a caller has no valid token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, thiserror::Error)]
pub(crate) enum TokenProblem {
    #[error("the request has no token")]
    Missing,
    #[error("the token is malformed: copy it completely")]
    Malformed,
    #[error("the token is unknown or was revoked: use another one")]
    Unknown,
    #[error("the token is malformed, was not imported, or was revoked: copy it completely, or use another one")]
    NotImported,
    #[error("the token has expired: use another one")]
    Expired,
    #[error("the JWT has become invalid during the request")]
    OutdatedJwt,
    #[error(transparent)]
    Jwt(#[from] JwtProblem),
}

/// The token in the file `admin_token_file` of a member, or that of its cluster secret. Its bearer may do everything on
/// this member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AdminToken {
    hash: TokenHash,
    /// During a rotation of the secret, the token of the other secret.
    second_hash: Option<TokenHash>,
}

/// An administrator token is too short.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("an administrator token has at least {ADMIN_TOKEN_LEN_MIN} characters; create one with `openssl rand -hex 32`")]
pub struct InvalidAdminToken;

/// The hash of a token's secret, which the cluster stores.
pub(crate) fn hash_secret(token: &TokenText) -> TokenHash {
    hash(token.secret())
}

/// The hash of an imported secret. The prefix sets it apart from other tokens, and is part of the stored format.
pub(crate) fn hash_imported(secret: &TokenSecret) -> TokenHash {
    hash(format!("quorate imported secret {}", secret.reveal()).as_bytes())
}

fn hash(secret: &[u8]) -> TokenHash {
    let digest = digest(&SHA256, secret);
    TokenHash::new(digest.as_ref().try_into().expect("SHA-256 has 32 bytes"))
}

// === impl TokenProblem ===

impl TokenProblem {
    /// Whether the token may be valid, and has only not arrived at this member yet.
    pub(crate) fn may_be_new_token(self) -> bool {
        matches!(
            self,
            Self::Unknown | Self::NotImported | Self::Jwt(JwtProblem::Issuer | JwtProblem::UnknownKey)
        )
    }
}

// === impl AdminToken ===

impl AdminToken {
    /// Parses the content of the file. Surrounding white space is not part of the token.
    pub fn parse(text: &str) -> Result<Self, InvalidAdminToken> {
        let text = text.trim();
        if text.chars().count() < ADMIN_TOKEN_LEN_MIN {
            return Err(InvalidAdminToken);
        }
        Ok(Self::of_secrets(text, None))
    }

    /// The tokens that are derived from the secrets of a member.
    pub fn of_secrets(first: &str, second: Option<&str>) -> Self {
        Self {
            hash: hash(first.as_bytes()),
            second_hash: second.map(|token| hash(token.as_bytes())),
        }
    }

    /// Hashes are compared, so that the time of a comparison reveals nothing about a secret.
    fn accepts(self, presented: TokenHash) -> bool {
        self.hash == presented || self.second_hash == Some(presented)
    }
}

// === impl PresentedAdminToken ===

impl PresentedAdminToken {
    /// Finds `bearer` among the administrator tokens of this member.
    fn find(bearer: &str, tokens: &[&watch::Receiver<Option<AdminToken>>]) -> Option<Self> {
        let mut presented = None;
        for current in tokens {
            let Some(token) = *current.borrow() else { continue };
            let presented = *presented.get_or_insert_with(|| hash(bearer.as_bytes()));
            if token.accepts(presented) {
                let current = watch::Receiver::clone(current);
                return Some(Self { presented, current });
            }
        }
        None
    }

    fn is_replaced_by(&self, current: Option<AdminToken>) -> bool {
        current.is_none_or(|token| !token.accepts(self.presented))
    }
}

// === impl Credential ===

impl Credential {
    /// The credential of a bearer token that is no administrator token.
    pub(crate) fn of_bearer(token: &str) -> Self {
        match token.parse::<TokenText>() {
            Ok(token) => Self::Token(token.id(), hash_secret(&token)),
            Err(_) => (token.parse::<TokenSecret>()).map_or(Self::Malformed, |it| Self::Imported(hash_imported(&it))),
        }
    }
}

// === impl Parts ===

impl Parts {
    fn new(credential: Credential, source: RequestSource) -> Self {
        Self {
            credential,
            imported_id: AtomicU64::new(u64::MAX),
            jwt: None,
            identity: OnceLock::new(),
            key: source.address.map(|address| address.ip()).into(),
            source,
            admin_token: None,
            loads: LoadReporter::default(),
            is_reader: AtomicBool::new(false),
        }
    }

    /// Looks the credential up in each view, because this member may not have known it when the request arrived.
    fn bearer(&self, access: &Access) -> Result<Bearer, TokenProblem> {
        let of_token = |token: &Arc<Token>| Bearer {
            sender: Sender::Token(token.id),
            is_blocked: false,
            valid_from_ms: 0,
            expires_at_ms: token.expires_at_ms,
        };
        match self.credential {
            Credential::None | Credential::Administrator => Err(TokenProblem::Missing),
            Credential::Malformed => Err(TokenProblem::Malformed),
            Credential::Token(id, hash) => {
                let token = access.token(id).filter(|it| it.hash == hash);
                token.map(of_token).ok_or(TokenProblem::Unknown)
            }
            Credential::Imported(hash) => {
                if let Some(token) = access.imported_token(hash) {
                    self.imported_id.store(token.id.get(), Ordering::Relaxed);
                    return Ok(of_token(token));
                }
                let token = access.logins().token(hash).ok_or(TokenProblem::NotImported)?;
                Ok(Bearer {
                    sender: self.sender_of(Arc::clone(&token.identity)),
                    is_blocked: false,
                    valid_from_ms: 0,
                    expires_at_ms: token.expires_at_ms,
                })
            }
            Credential::Jwt => {
                let jwt = self.jwt.as_ref().ok_or(TokenProblem::Malformed)?;
                let verified = jwt.verify(access.logins().issuers())?;
                Ok(Bearer {
                    sender: self.sender_of(verified.identity),
                    is_blocked: verified.blocks.iter().any(|it| access.logins().blocks().contains(it)),
                    valid_from_ms: verified.valid_from_ms,
                    expires_at_ms: Some(verified.expires_at_ms),
                })
            }
        }
    }

    fn sender_of(&self, identity: Arc<JwtIdentity>) -> Sender {
        self.identity.get_or_init(|| Arc::clone(&identity));
        Sender::Jwt(identity)
    }

    /// That bearer, if it is accepted at `now_ms`.
    fn valid_sender(&self, access: &Access, now_ms: u64) -> Result<Sender, TokenProblem> {
        let bearer = self.bearer(access)?;
        if bearer.is_blocked {
            Err(JwtProblem::Blocked.into())
        } else if now_ms < bearer.valid_from_ms {
            Err(JwtProblem::Early.into())
        } else if bearer.expires_at_ms.is_none_or(|at_ms| now_ms < at_ms) {
            Ok(bearer.sender)
        } else if self.jwt.is_some() {
            Err(JwtProblem::Expired.into())
        } else {
            Err(TokenProblem::Expired)
        }
    }

    /// Limits apply to the token or the identity if that is valid at `now_ms`.
    fn into_caller(mut self, access: &Access, now_ms: u64) -> Caller {
        if let Some(id) = self.valid_sender(access, now_ms).ok().and_then(|it| it.token()) {
            self.key = CallerKey::Token(id);
        }
        Caller(Arc::new(self))
    }
}

// === impl Caller ===

impl Caller {
    /// Creates a caller with this credential. Limits apply to its address.
    ///
    /// An administrator that is created here keeps its permissions: it is for tasks of this member.
    pub fn new(credential: Credential, source: RequestSource) -> Self {
        Self(Arc::new(Parts::new(credential, source)))
    }

    /// Creates the caller that presents `bearer`. Limits apply to its token if that is valid at `now_ms`. A caller with
    /// one of `admin_tokens` is an administrator only while this member keeps that token.
    pub(crate) fn of_bearer(
        bearer: &str,
        source: RequestSource,
        admin_tokens: &[&watch::Receiver<Option<AdminToken>>],
        access: &Access,
        now_ms: u64,
    ) -> Self {
        let mut parts = Parts::new(Credential::of_bearer(bearer), source);
        parts.admin_token = PresentedAdminToken::find(bearer, admin_tokens);
        if parts.admin_token.is_some() {
            parts.credential = Credential::Administrator;
            parts.key = CallerKey::Administrator;
        }
        parts.into_caller(access, now_ms)
    }

    /// The same for a JWT.
    pub(crate) fn of_jwt(jwt: Arc<Jwt>, source: RequestSource, access: &Access, now_ms: u64) -> Self {
        let mut parts = Parts::new(Credential::Jwt, source);
        parts.jwt = Some(jwt);
        parts.into_caller(access, now_ms)
    }

    /// The caller to which limits apply.
    pub fn key(&self) -> CallerKey {
        self.0.key
    }

    /// Where the request comes from.
    pub(crate) fn source(&self) -> &RequestSource {
        &self.0.source
    }

    /// Records that the request reads a whole namespace.
    pub(crate) fn set_reader(&self) {
        self.0.is_reader.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_reader(&self) -> bool {
        self.0.is_reader.load(Ordering::Relaxed)
    }

    pub(crate) fn credential(&self) -> Credential {
        self.0.credential
    }

    /// The wall-clock time at which the token expires.
    pub(crate) fn expires_at_ms(&self, access: &Access) -> Option<u64> {
        self.0.bearer(access).ok()?.expires_at_ms
    }

    /// The identity of a JWT with a valid signature, or of the token of a login. It may be refused.
    pub(crate) fn identity(&self) -> Option<&Arc<JwtIdentity>> {
        self.0.identity.get()
    }

    /// The issuers whose keys may be outdated, because the caller has a JWT with an unknown one.
    pub(crate) fn issuers_to_refresh(&self, access: &Access) -> Vec<IssuerName> {
        (self.0.jwt.as_ref()).map_or_default(|jwt| jwt.issuers_to_refresh(access.logins().issuers()))
    }

    /// The id of the token or the identity, valid or not. An unknown secret of another system has none.
    pub(crate) fn token_id(&self) -> Option<TokenId> {
        if let Some(identity) = self.identity() {
            return Some(identity.id());
        }
        match self.0.credential {
            Credential::Token(id, _) => Some(id),
            Credential::Imported(_) => TokenId::try_from(self.0.imported_id.load(Ordering::Relaxed)).ok(),
            Credential::None | Credential::Jwt | Credential::Administrator | Credential::Malformed => None,
        }
    }

    /// Whether the caller presented any token.
    pub(crate) fn has_credential(&self) -> bool {
        self.0.credential != Credential::None
    }

    pub(crate) fn is_administrator(&self) -> bool {
        self.0.credential == Credential::Administrator
    }

    /// Whether the caller presented an administrator token that this member no longer has.
    pub(crate) fn has_replaced_admin_token(&self) -> bool {
        let token = self.0.admin_token.as_ref();
        token.is_some_and(|token| token.is_replaced_by(*token.current.borrow()))
    }

    /// Whether the caller presented the token of a login that has been logged out.
    pub(crate) fn has_logged_out(&self, access: &Access) -> bool {
        matches!(self.0.credential, Credential::Imported(hash) if self.identity().is_some() && access.logins().token(hash).is_none())
    }

    /// Waits until [`Caller::has_replaced_admin_token`] is true.
    pub(crate) async fn admin_token_replaced(&self) {
        if let Some(token) = &self.0.admin_token {
            let mut current = token.current.clone();
            // Boxed, so that the streams of all other callers need no memory for it.
            let replaced = Box::pin(current.wait_for(|current| token.is_replaced_by(*current)));
            if replaced.await.is_ok() {
                return;
            }
        }
        future::pending::<()>().await;
    }

    /// Decides for which leases the caller may report loads.
    pub(crate) fn loads(&self) -> &LoadReporter {
        &self.0.loads
    }

    /// The names of the roles of the caller's token.
    pub(crate) fn roles(&self, access: &Access) -> Vec<RoleName> {
        match self.0.bearer(access).map(|it| it.sender) {
            Ok(Sender::Token(id)) => access
                .token(id)
                .map_or_default(|it| it.roles().iter().cloned().collect()),
            Ok(Sender::Jwt(identity)) => identity.roles().iter().cloned().collect(),
            Ok(Sender::Administrator) | Err(_) => Vec::new(),
        }
    }

    /// The permissions that the caller's token has at `now_ms`, whether access is enforced or not.
    pub(crate) fn grants(&self, access: &Access, now_ms: u64) -> Result<Grants, TokenProblem> {
        Ok(Grants::of(&self.verify(access, now_ms)?, access))
    }

    /// The caller as a log entry names it, if its token is valid at `now_ms`.
    pub(crate) fn sender(&self, access: &Access, now_ms: u64) -> Option<Sender> {
        self.verify(access, now_ms).ok()
    }

    pub(super) fn verify(&self, access: &Access, now_ms: u64) -> Result<Sender, TokenProblem> {
        if self.has_replaced_admin_token() {
            Err(TokenProblem::Unknown)
        } else if self.is_administrator() {
            Ok(Sender::Administrator)
        } else {
            let was_valid_jwt = self.0.jwt.is_some() && matches!(self.0.key, CallerKey::Token(_));
            let sender = self.0.valid_sender(access, now_ms);
            sender.map_err(|problem| {
                if was_valid_jwt {
                    TokenProblem::OutdatedJwt
                } else {
                    problem
                }
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn administrator_token_is_recognized_without_surrounding_white_space() {
        let secret = "0123456789abcdef0123456789abcdef";
        let admin = AdminToken::parse(&format!("  {secret}\r\n")).unwrap();
        assert!(admin.accepts(hash(secret.as_bytes())));
        assert!(!admin.accepts(hash(&secret.as_bytes()[1..])));
        assert_eq!(
            AdminToken::parse("0123456789abcdef0123456789abcde\n"),
            Err(InvalidAdminToken)
        );
    }

    #[test]
    fn administrator_loses_its_permissions_with_the_token_that_it_presented() {
        let secret = "0123456789abcdef0123456789abcdef";
        let access = Access::default();
        for replacement in [None, AdminToken::parse(&secret.to_uppercase()).ok()] {
            let (file, token) = watch::channel(AdminToken::parse(secret).ok());
            let caller = Caller::of_bearer(secret, RequestSource::default(), &[&token], &access, 0);
            assert!(caller.grants(&access, 0).is_ok());
            assert_eq!(caller.admin_token_replaced().now_or_never(), None);
            file.send_replace(replacement);
            assert_eq!(caller.grants(&access, 0).err(), Some(TokenProblem::Unknown));
            assert_eq!(caller.admin_token_replaced().now_or_never(), Some(()));
        }
        let task = Caller::new(Credential::Administrator, RequestSource::default());
        assert!(task.grants(&access, 0).is_ok());
    }

    #[test]
    fn administrator_keeps_its_permissions_until_the_rotation_drops_its_secret() {
        let access = Access::default();
        let (file, token) = watch::channel(Some(AdminToken::of_secrets("old", None)));
        let caller = Caller::of_bearer("old", RequestSource::default(), &[&token], &access, 0);
        for (first, second, is_accepted) in [
            ("old", Some("new"), true),
            ("new", Some("old"), true),
            ("new", None, false),
        ] {
            file.send_replace(Some(AdminToken::of_secrets(first, second)));
            assert_eq!(caller.grants(&access, 0).is_ok(), is_accepted, "{first} and {second:?}");
        }
    }

    #[test]
    fn invented_secret_has_no_id_and_counts_towards_its_address() {
        let secret = "6f1c2a9e-41d7-4b0a-9c53-0e8d7b2f6a14";
        let (access, address) = (Access::default(), SocketAddr::from(([10, 0, 0, 1], 1)));
        let source = RequestSource {
            address: Some(address),
            ..RequestSource::default()
        };
        let caller = Caller::of_bearer(secret, source, &[], &access, 0);
        assert_eq!(caller.grants(&access, 0).err(), Some(TokenProblem::NotImported));
        assert_eq!(
            (caller.key(), caller.token_id()),
            (CallerKey::Address(address.ip()), None)
        );
        // Stored tokens depend on this value.
        assert_eq!(hash_imported(&secret.parse().unwrap()).get()[..4], [241, 2, 241, 110]);
    }

    #[test]
    fn secret_of_a_token_is_not_part_of_its_credential() {
        let token = TokenText::new(TokenId::from_random(7), [0xab; 32]);
        let credential = Credential::of_bearer(&token.reveal());
        assert!(matches!(credential, Credential::Token(id, _) if id == token.id()));
        assert!(!format!("{credential:?}").contains("abab"));
    }
}
