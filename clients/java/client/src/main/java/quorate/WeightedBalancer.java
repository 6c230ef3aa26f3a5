package quorate;

import static io.grpc.ConnectivityState.CONNECTING;
import static io.grpc.ConnectivityState.IDLE;
import static io.grpc.ConnectivityState.READY;
import static io.grpc.ConnectivityState.TRANSIENT_FAILURE;
import static java.util.concurrent.TimeUnit.SECONDS;

import io.grpc.Attributes;
import io.grpc.ConnectivityState;
import io.grpc.ConnectivityStateInfo;
import io.grpc.EquivalentAddressGroup;
import io.grpc.LoadBalancer;
import io.grpc.LoadBalancerProvider;
import io.grpc.Status;
import io.grpc.SynchronizationContext;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.UnknownHostException;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Executor;

/** Keeps a connection to each endpoint, and sends calls to the connected ones by their weights. */
final class WeightedBalancer extends LoadBalancer {
    static final String POLICY = "quorate_weighted";
    static final Attributes.Key<Target> TARGET = Attributes.Key.create("quorate-target");

    /** The endpoints of a service. The balancer resolves host names, so that a slow name server delays no drain. */
    record Target(String service, Map<InetSocketAddress, Weighted.Share> weights, Executor lookups) {}

    private final Helper helper;
    private final Map<InetSocketAddress, Child> children = new HashMap<>();
    private Target target;
    private Status lastError;

    private WeightedBalancer(Helper helper) {
        this.helper = helper;
    }

    /** Unlike round_robin, this accepts an empty list, and gives up its connections. */
    @Override
    public Status acceptResolvedAddresses(ResolvedAddresses resolved) {
        target = resolved.getAttributes().get(TARGET);
        children.values().removeIf(child -> !target.weights.containsKey(child.address) && child.remove());
        target.weights.keySet().forEach(address -> children.computeIfAbsent(address, Child::new));
        if (children.isEmpty()) {
            lastError = Status.UNAVAILABLE.withDescription(
                    QuorateException.noInstance(target.service).getMessage());
        }
        updatePicker();
        return Status.OK;
    }

    @Override
    public void handleNameResolutionError(Status error) {
        lastError = error;
        updatePicker();
    }

    @Override
    public void shutdown() {
        children.values().removeIf(Child::remove);
    }

    private void updatePicker() {
        List<Child> ready =
                children.values().stream().filter(child -> child.state == READY).toList();
        if (!ready.isEmpty()) {
            Weighted<Child> weighted = new Weighted<>(ready, child -> target.weights.get(child.address));
            helper.updateBalancingState(READY, new SubchannelPicker() {
                @Override
                public PickResult pickSubchannel(PickSubchannelArgs call) {
                    return PickResult.withSubchannel(weighted.pick().subchannel);
                }
            });
        } else if (children.values().stream().anyMatch(child -> child.state != TRANSIENT_FAILURE)) {
            helper.updateBalancingState(CONNECTING, new FixedResultPicker(PickResult.withNoResult()));
        } else {
            helper.updateBalancingState(TRANSIENT_FAILURE, new FixedResultPicker(PickResult.withError(lastError)));
        }
    }

    /** The connection to one endpoint. */
    private final class Child {
        final InetSocketAddress address;
        Subchannel subchannel;
        ConnectivityState state = CONNECTING;
        boolean isRemoved;

        Child(InetSocketAddress address) {
            this.address = address;
            lookUp();
        }

        boolean remove() {
            isRemoved = true;
            if (subchannel != null) {
                subchannel.shutdown();
            }
            return true;
        }

        void lookUp() {
            if (isRemoved) {
                return;
            }
            SynchronizationContext channel = helper.getSynchronizationContext();
            target.lookups.execute(() -> {
                try {
                    List<EquivalentAddressGroup> found = Arrays.stream(InetAddress.getAllByName(address.getHostName()))
                            .map(ip -> new EquivalentAddressGroup(new InetSocketAddress(ip, address.getPort())))
                            .toList();
                    channel.execute(() -> connect(found));
                } catch (UnknownHostException error) {
                    Status status = Status.UNAVAILABLE.withDescription(error.getMessage());
                    channel.execute(() -> update(ConnectivityStateInfo.forTransientFailure(status)));
                }
            });
        }

        void connect(List<EquivalentAddressGroup> addresses) {
            if (subchannel != null && !isRemoved) {
                subchannel.updateAddresses(addresses);
            } else if (!isRemoved) {
                subchannel = helper.createSubchannel(CreateSubchannelArgs.newBuilder()
                        .setAddresses(addresses)
                        .build());
                subchannel.start(this::update);
                subchannel.requestConnection();
            }
        }

        void update(ConnectivityStateInfo info) {
            ConnectivityState next = info.getState();
            if (isRemoved) {
                return;
            }
            if (next == IDLE) {
                subchannel.requestConnection();
            } else if (next == TRANSIENT_FAILURE) {
                lastError = info.getStatus();
                // The host name may have another address by now.
                helper.getSynchronizationContext()
                        .schedule(this::lookUp, 2, SECONDS, helper.getScheduledExecutorService());
            }
            // Calls do not wait for the further attempts of a failed connection.
            if (state != TRANSIENT_FAILURE || next == READY) {
                state = next;
            }
            updatePicker();
        }
    }

    static final class Provider extends LoadBalancerProvider {
        @Override
        public LoadBalancer newLoadBalancer(Helper helper) {
            return new WeightedBalancer(helper);
        }

        @Override
        public String getPolicyName() {
            return POLICY;
        }

        @Override
        public boolean isAvailable() {
            return true;
        }

        @Override
        public int getPriority() {
            return 5;
        }
    }
}
