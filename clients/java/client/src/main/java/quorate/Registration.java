package quorate;

import java.util.concurrent.CountDownLatch;
import java.util.function.Consumer;
import quorate.registry.v1.Availability;
import quorate.registry.v1.Consistency;
import quorate.registry.v1.DeregisterRequest;
import quorate.registry.v1.Endpoint;
import quorate.registry.v1.GetInstanceRequest;
import quorate.registry.v1.Instance;
import quorate.registry.v1.LeasesGrpc;
import quorate.registry.v1.Propagate;
import quorate.registry.v1.Propagation;
import quorate.registry.v1.RegisterRequest;
import quorate.registry.v1.RegisterResponse;
import quorate.registry.v1.RegistryGrpc;
import quorate.registry.v1.RenewRequest;
import quorate.registry.v1.RenewResponse;
import quorate.registry.v1.RenewalState;
import quorate.registry.v1.SetAvailabilityRequest;

/** Keeps an instance registered. It renews the lease, and registers again if the lease has expired. */
public final class Registration implements AutoCloseable {
    private final Members members;
    private final RegisterRequest.Builder request;
    private final long ttlMs;
    private final long drainTimeoutMs;
    private final Consumer<Registration> onClose;
    private final CountDownLatch closed = new CountDownLatch(1);
    private volatile boolean isClosing;
    private long generation;
    /** Is 0 while the instance has to be registered. Only the thread that renews uses it. */
    private long lease;

    private long epoch;

    Registration(Members members, Spec spec, Consumer<Registration> onClose) {
        this.members = members;
        this.onClose = onClose;
        request = spec.request.build().toBuilder()
                .setNamespace(members.options.namespace)
                .setOwner(Options.firstOf(spec.request.getOwner(), members.hostName))
                .setIncarnation(Members.randomId())
                .setTakeover(spec.request.getId().isEmpty());
        ttlMs = request.getTtlMs();
        drainTimeoutMs = spec.drainTimeout.toMillis();
        try {
            register();
        } catch (QuorateException error) {
            if (!(spec.background && error.is("UNAVAILABLE"))) {
                throw error;
            }
        }
        Members.background("lease", this::keep);
    }

    /**
     * Drains the instance, waits until its callers have acknowledged that, and deregisters it. Stop the server
     * afterwards, and let it complete its running calls. It logs a failure, and throws none: if the cluster does not
     * respond, the instance disappears when its lease lapses.
     */
    @Override
    public void close() {
        isClosing = true;
        // Waits for a running registration, so that none follows the drain.
        synchronized (this) {
            try {
                if (closed.getCount() > 0 && generation != 0) {
                    drainAndDeregister();
                }
            } catch (QuorateException error) {
                // With these reasons, the instance has expired, or belongs to a later process.
                if (!error.is("NOT_FOUND") && !error.is("STALE_GENERATION")) {
                    Members.warn("the instance of " + request.getService() + " has not left in order", error);
                }
            }
            closed.countDown();
        }
        onClose.accept(this);
    }

    private void drainAndDeregister() {
        SetAvailabilityRequest.Builder drain = SetAvailabilityRequest.newBuilder()
                .setNamespace(request.getNamespace())
                .setService(request.getService())
                .setId(request.getId())
                .setGeneration(generation)
                .setAvailability(Availability.AVAILABILITY_DRAINING);
        // The wait is a second request, because the first one has to leave a silent member quickly.
        members.call(RegistryGrpc.getSetAvailabilityMethod(), drain.build());
        try {
            drain.setPropagate(Propagate.newBuilder().setTimeoutMs(drainTimeoutMs));
            long limit = drainTimeoutMs + 1000;
            Propagation result = members.call(RegistryGrpc.getSetAvailabilityMethod(), drain.build(), limit, limit)
                    .getPropagation();
            if (result.getLaggardsCount() > 0) {
                Propagation.Laggard first = result.getLaggards(0);
                String name = Options.firstOf(first.getSession().getAddress(), "member " + first.getMemberId());
                String summary = result.getLaggardCount() + " clients or members may still use the instance";
                throw new QuorateException("NOT_PROPAGATED", summary + ", such as " + name + ": " + first.getProblem());
            }
        } finally {
            DeregisterRequest.Builder deregister = DeregisterRequest.newBuilder()
                    .setNamespace(request.getNamespace())
                    .setService(request.getService())
                    .setId(request.getId())
                    .setGeneration(generation);
            members.call(RegistryGrpc.getDeregisterMethod(), deregister.build());
        }
    }

    private void keep() {
        long pause = lease == 0 ? 0 : ttlMs / 3;
        String lastReason = "";
        while (Members.sleep(pause, closed)) {
            try {
                renew();
                pause = ttlMs / 3;
                lastReason = "";
            } catch (QuorateException error) {
                pause = Math.min(ttlMs / 6, Members.PAUSE_MAX_MS);
                if (!error.is(lastReason) && !isClosing) {
                    Members.warn("the instance of " + request.getService() + " cannot stay registered for now", error);
                }
                lastReason = error.reason();
            }
        }
    }

    private void renew() {
        if (lease != 0) {
            long timeoutMs = members.options.timeout.toMillis();
            RenewRequest renew = RenewRequest.newBuilder().addLeaseIds(lease).build();
            RenewResponse response =
                    members.call(LeasesGrpc.getRenewMethod(), renew, timeoutMs, Math.min(ttlMs / 6, timeoutMs / 4));
            // In a new cluster, the id of the lease may be that of another program.
            boolean isSameCluster = response.getHeader().getEpoch() == epoch;
            if (isSameCluster && response.getRenewed(0).getState() != RenewalState.RENEWAL_STATE_UNKNOWN) {
                return;
            }
            lease = 0;
        }
        register();
    }

    private synchronized void register() {
        if (isClosing) {
            return;
        }
        Endpoint.Builder endpoint = request.getEndpointsBuilder(0);
        if (endpoint.getAddress().isEmpty()) {
            endpoint.setAddress(members.localAddress());
        }
        request.setId(Options.firstOf(request.getId(), endpoint.getAddress() + "-" + endpoint.getPort()));
        // Two processes must not replace each other in turn.
        if (generation != 0 && hasSuccessor()) {
            throw new QuorateException("ALREADY_EXISTS", "a later process has registered the id " + request.getId());
        }
        RegisterResponse response = members.call(RegistryGrpc.getRegisterMethod(), request.build());
        generation = response.getGeneration();
        lease = response.getLeaseId();
        epoch = response.getHeader().getEpoch();
    }

    private boolean hasSuccessor() {
        GetInstanceRequest.Builder read = GetInstanceRequest.newBuilder()
                .setNamespace(request.getNamespace())
                .setService(request.getService())
                .setId(request.getId())
                .setConsistency(Consistency.newBuilder().setLinearizable(Consistency.Linearizable.newBuilder()));
        try {
            Instance found = members.call(RegistryGrpc.getGetInstanceMethod(), read.build())
                    .getInstance();
            return found.getGeneration() > generation && found.getIncarnation() != request.getIncarnation();
        } catch (QuorateException error) {
            if (error.is("NOT_FOUND")) {
                return false;
            }
            throw error;
        }
    }
}
