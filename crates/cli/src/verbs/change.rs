//! Commands that change instances.

use quorate_client::{Client, ClusterResponse, Error, InstanceUpdated, Propagation, Registration, RegistrationState};
use quorate_model::{
    Availability, DrainTime, HostChange, InstanceId, OverrideKind, ResolvedInstance, ServiceName, traffic::Impairment,
};

use super::{Context, host};
use crate::{
    args::{AvailabilityArgs, BatchArgs, ConditionArgs, DeregisterArgs, InstanceArgs, RegisterArgs, ReportArgs},
    failure::Failure,
    output::{self, AvailabilityView, BatchView, DeregisteredView, KeepAliveView, RegisteredView, ReportedView},
    signals::Signals,
};

pub(super) async fn register(context: &Context, args: &RegisterArgs) -> Result<(), Failure> {
    let registration = args.registration()?;
    if args.keep_alive {
        return keep_registered(context, args).await;
    }
    let client = with_condition(context.client.clone(), &args.condition);
    let InstanceArgs { service, id } = &args.instance;
    let response = context.send(client.register(service, id, registration)).await?;
    context.print(&RegisteredView::from(&response))?;
    report_if_out_of_traffic(context, &args.instance).await;
    Ok(())
}

pub(super) async fn report(context: &Context, args: &ReportArgs) -> Result<(), Failure> {
    let InstanceArgs { service, id } = &args.instance;
    let client = with_condition(context.client.clone(), &args.condition);
    let request = client.report_check(service, id, None, &args.check, args.result());
    context.print(&ReportedView::from(&context.send(request).await?))
}

pub(super) async fn batch(context: &Context, args: &BatchArgs) -> Result<(), Failure> {
    let writes = args.writes()?;
    let response = context.send(context.client.write_atomic(writes)).await?;
    context.print(&BatchView::from(&response))
}

/// Returns `client` with the condition of the command, if it has one.
fn with_condition(client: Client, args: &ConditionArgs) -> Client {
    match args.precondition() {
        Some(condition) => client.with_precondition(condition),
        None => client,
    }
}

/// Keeps an instance registered until the process receives a signal to stop, then deregisters it.
async fn keep_registered(context: &Context, args: &RegisterArgs) -> Result<(), Failure> {
    // Installed first, so that a signal during the registration still deregisters the instance.
    let mut signals = Signals::install()?;
    let InstanceArgs { service, id } = args.instance.clone();
    let client = context.discovering_client()?;
    let builder = client.registration(service.clone(), id.clone(), args.registration()?);
    let opened = builder.ttl(args.ttl.unwrap_or_default()).open().await;
    let registration = opened.map_err(|error| Failure::from_request_error(&error, &context.endpoints))?;
    if let Some(load) = args.load {
        registration.report_load(load);
    }
    let state = registration.state().borrow().clone();
    if let RegistrationState::Registered { generation, lease } = state {
        context.print(&KeepAliveView::new(
            &context.namespace,
            &service,
            &id,
            generation,
            lease,
        ))?;
    }
    // Only the client of the registration closes its idle connections.
    let context = &Context {
        client,
        ..context.clone()
    };
    let reports = async {
        let (failure, ()) = tokio::join!(
            report_until_lost(&registration),
            report_if_out_of_traffic(context, &args.instance)
        );
        failure
    };
    tokio::select! {
        () = signals.next() => {}
        failure = reports => return Err(failure),
    }
    let closed = tokio::select! {
        closed = registration.close() => closed,
        // A second signal skips the deregistration: the registration lapses after its TTL.
        () = signals.next() => return Ok(()),
    };
    closed.map_err(|error| Failure::from_request_error(&error, &context.endpoints))
}

/// Prints changes of the registration, and returns when it is lost.
async fn report_until_lost(registration: &Registration) -> Failure {
    let mut state = registration.state();
    state.mark_unchanged();
    loop {
        if state.changed().await.is_err() {
            return Failure::Failed("the task that renews the registration has stopped".to_owned());
        }
        match &*state.borrow_and_update() {
            RegistrationState::Registered { generation, lease } => {
                output::print_message(format_args!("registered, generation {generation}, lease {lease}"));
            }
            RegistrationState::Late { .. } => {
                output::print_message(
                    "the lease was not renewed in time; the instance may be unavailable until a member renews it",
                );
            }
            RegistrationState::Registering => {
                output::print_message("the lease has expired; registering the instance again");
            }
            RegistrationState::Lost { why } => {
                return Failure::Failed(format!("lost the registration: {why}"));
            }
            RegistrationState::Closed | _ => {}
        }
    }
}

pub(super) async fn deregister(context: &Context, args: &DeregisterArgs) -> Result<(), Failure> {
    let InstanceArgs { service, id } = &args.instance;
    let client = with_condition(context.client_with_propagation(&args.wait), &args.condition);
    let response = context
        .send_change(
            (Some(service), &args.wait),
            client.deregister(service, id, args.generation),
        )
        .await?;
    context.print(&DeregisteredView::from(&response))?;
    require_propagated(response.value.propagation.as_ref())?;
    if response.value.existed {
        return Ok(());
    }
    Err(context.no_instance(service, id))
}

/// Sets the availability. `drain` limits the time of a drain, and `force` overrules minimums.
pub(super) async fn set_availability(
    context: &Context,
    args: &AvailabilityArgs,
    (availability, drain): (Availability, Option<DrainTime>),
    force: bool,
) -> Result<(), Failure> {
    if let Some(address) = args.target.address.clone() {
        let change = HostChange {
            address,
            namespace: context.namespace.clone(),
            all_namespaces: args.target.all_namespaces,
            service: args.target.service.clone(),
            availability,
            drain,
            force,
        };
        return host::set_availability(context, change, &args.wait).await;
    }
    let context = &context.forced(force);
    let instance = args.target.instance();
    let instance = instance.ok_or_else(|| Failure::Usage("give a service and --id, or --address".to_owned()))?;
    let client = with_condition(context.client_with_propagation(&args.wait), &args.condition);
    let request = write_availability(&client, &instance.service, &instance.id, availability, drain);
    let response = context
        .send_change((Some(&instance.service), &args.wait), request)
        .await?;
    context.print(&AvailabilityView::from(&response))?;
    if availability == Availability::Enabled {
        report_if_out_of_traffic(context, &instance).await;
    }
    require_propagated(response.value.propagation.as_ref())
}

async fn write_availability(
    client: &Client,
    service: &ServiceName,
    id: &InstanceId,
    availability: Availability,
    time: Option<DrainTime>,
) -> Result<ClusterResponse<InstanceUpdated>, Error> {
    match time {
        Some(time) => client.drain(service, id, None, time).await,
        None => client.set_availability(service, id, None, availability).await,
    }
}

/// Tells the user if an instance that was just registered or enabled gets no traffic because of an earlier decision.
async fn report_if_out_of_traffic(context: &Context, InstanceArgs { service, id }: &InstanceArgs) {
    // The write has succeeded, so a failed read is no error of the command.
    let Ok(ClusterResponse { value: instance, .. }) = context.client.get_instance(service, id).await else {
        return;
    };
    let namespace = &context.namespace;
    let availability = instance.availability();
    if is_disabled_by_override(&instance) {
        output::print_message(format_args!(
            "the instance is disabled by an override, and gets no traffic: see `quorate override list -n {namespace}`"
        ));
    } else if availability != Availability::Enabled {
        let enable = format!("quorate enable {service} --id {id} -n {namespace}");
        output::print_message(format_args!(
            "the instance is still {availability}, and gets no traffic: run `{enable}`"
        ));
    } else if let Some(cause) = instance.instance.check_states().iter().find_map(Impairment::shown_by) {
        output::print_message(format_args!(
            "the health of the instance is {}: {}",
            instance.health(),
            cause.description()
        ));
    } else if instance.weight().get() == 0 {
        output::print_message("the instance has the weight 0, and gets no traffic");
    }
    if !instance.gets_traffic()
        && let Some(shortfall) = find_shortfall(context, service).await
    {
        output::print_message(shortfall);
    }
}

/// Describes a service that is below its minimum, which never refuses a registration.
async fn find_shortfall(context: &Context, service: &ServiceName) -> Option<String> {
    let metrics = context.client.service_metrics(Some(service)).await.ok()?.value.pop()?;
    let available = metrics.available;
    let minimum = metrics.min_available;
    (available < minimum)
        .then(|| format!("{service} is below its minimum: {available} of {minimum} instances are available"))
}

fn is_disabled_by_override(instance: &ResolvedInstance) -> bool {
    let overrides = instance.overrides();
    overrides.contains(OverrideKind::Disable) || overrides.contains(OverrideKind::ZoneOut)
}

/// Fails if a member or a watcher has not applied a write that was to propagate.
pub(super) fn require_propagated(propagation: Option<&Propagation>) -> Result<(), Failure> {
    if propagation.is_none_or(Propagation::is_complete) {
        return Ok(());
    }
    let message =
        "the write succeeded, but some clients may still use the previous state: the output names the reasons";
    Err(Failure::Unavailable(message.to_owned()))
}
