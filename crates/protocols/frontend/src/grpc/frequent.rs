//! Calls the handlers of the frequent methods directly. For a short request, the router and the streaming codec of
//! tonic would cost more than the handler.

use axum::response::Response;
use bytes::Bytes;
use futures::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use prost::Message;
use quorate_gateway::Call;
use quorate_proto::registry::{keys_server::Keys as _, leases_server::Leases as _, registry_server::Registry as _};
use tonic::{Request, Status};

use super::{KeysService, LeasesService, Method, RegistryService, admission::unary_response, registry::ResolveService};

/// The services with frequent methods.
#[derive(Debug, Clone)]
pub(super) struct FrequentMethods {
    pub(super) resolve: ResolveService,
    pub(super) registry: RegistryService,
    pub(super) leases: LeasesService,
}

type Responding<'a> = BoxFuture<'a, Result<Response, Status>>;
type Handling<'a, R> = BoxFuture<'a, Result<tonic::Response<R>, Status>>;

/// A request whose message has arrived.
struct Received<'a, 'm> {
    call: &'a Call,
    message: &'m [u8],
    len_max: usize,
}

impl FrequentMethods {
    /// Handles a request, for a client that accepts `len_max` bytes. None for another method, or an invalid message.
    pub(super) fn respond<'a>(
        &'a self,
        call: &'a Call,
        method: &Method,
        message: &[u8],
        len_max: usize,
    ) -> Option<Responding<'a>> {
        let received = Received { call, message, len_max };
        match method.operation.name {
            "Registry.Resolve" => Some(self.resolve.respond(call, Message::decode(message).ok()?, len_max)),
            "Registry.Pick" => received.pass_to(|request| self.registry.pick(request)),
            "Registry.Register" => received.pass_to(|request| self.registry.register(request)),
            "Registry.Deregister" => received.pass_to(|request| self.registry.deregister(request)),
            "Registry.ReportCheck" => received.pass_to(|request| self.registry.report_check(request)),
            "Leases.Renew" => received.pass_to(|request| self.leases.renew(request)),
            "Keys.GetKey" => received.pass_to(|request| KeysService.get_key(request)),
            "Keys.PutKey" => received.pass_to(|request| KeysService.put_key(request)),
            "Keys.Transact" => received.pass_to(|request| KeysService.transact(request)),
            _ => None,
        }
    }
}

impl<'a> Received<'a, '_> {
    /// The handler gets no metadata.
    fn pass_to<M: Message + Default, R: Message + 'a>(
        self,
        handler: impl FnOnce(Request<M>) -> Handling<'a, R>,
    ) -> Option<Responding<'a>> {
        let Self { call, message, len_max } = self;
        let mut request = Request::new(M::decode(message).ok()?);
        request.extensions_mut().insert(call.clone());
        let encode =
            move |response: tonic::Response<R>| unary_response(call, response.get_ref(), Bytes::new(), len_max);
        Some(handler(request).map_ok(encode).boxed())
    }
}
