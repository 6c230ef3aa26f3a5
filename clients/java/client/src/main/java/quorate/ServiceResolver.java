package quorate;

import io.grpc.Attributes;
import io.grpc.EquivalentAddressGroup;
import io.grpc.LoadBalancerRegistry;
import io.grpc.NameResolver;
import io.grpc.NameResolverProvider;
import io.grpc.Status;
import io.grpc.StatusOr;
import java.net.InetSocketAddress;
import java.net.URI;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import quorate.registry.v1.Endpoint;
import quorate.registry.v1.Instance;

/** Resolves {@code quorate:///SERVICE} and {@code quorate:///NAMESPACE/SERVICE}, with a filter as parameters. */
final class ServiceResolver extends NameResolver {
    private static final Pattern PATH = Pattern.compile("(?:/([^/]+))?/([^/]+)");
    private static final String HELP = "target: write quorate:///SERVICE or quorate:///NAMESPACE/SERVICE, "
            + "optionally with the parameters version, zone, tag and selector";

    private final ServiceWatcher services;
    private final Args channel;
    private final String service;
    private final Filter filter = new Filter();
    private Replica<Instance, InstanceList> replica;

    private ServiceResolver(ServiceWatcher services, URI target, Args channel) {
        this.services = services;
        this.channel = channel;
        Matcher path = PATH.matcher(Options.firstOf(target.getPath()));
        Options.require(path.matches() && target.getAuthority() == null, HELP);
        service = path.group(2);
        filter.namespace(path.group(1));
        for (String parameter :
                target.getQuery() == null ? new String[0] : target.getQuery().split("&")) {
            String[] pair = parameter.split("=", 2);
            switch (pair.length == 2 ? pair[0] : "") {
                case "version" -> filter.version(pair[1]);
                case "zone" -> filter.zone(pair[1]);
                case "tag" -> filter.tags(pair[1]);
                case "selector" -> filter.selectors(pair[1]);
                default -> throw QuorateException.invalid(HELP);
            }
        }
    }

    /** Returns the name of the service, which certificates of its instances must have. */
    @Override
    public String getServiceAuthority() {
        return service;
    }

    @Override
    public void start(Listener2 listener) {
        replica = services.add(service, filter, list -> {
            // The change is acknowledged only when the tasks that install the new picker have run.
            CompletableFuture<Void> installed = new CompletableFuture<>();
            ResolutionResult result = resultOf(list);
            channel.getSynchronizationContext().execute(() -> {
                channel.getSynchronizationContext().executeLater(() -> {
                    channel.getSynchronizationContext().executeLater(() -> installed.complete(null));
                });
                listener.onResult2(result);
            });
            installed.join();
        });
        replica.getAsync().whenComplete((list, error) -> {
            if (error != null) {
                listener.onError(
                        Status.UNAVAILABLE.withDescription(error.getCause().getMessage()));
            }
        });
    }

    @Override
    public void shutdown() {
        if (replica != null) {
            replica.close();
        }
    }

    private ResolutionResult resultOf(InstanceList list) {
        Map<InetSocketAddress, Weighted.Share> weights = new HashMap<>();
        for (Instance instance : list.callable) {
            Endpoint endpoint = Service.endpointOf(instance, "grpc");
            InetSocketAddress address = InetSocketAddress.createUnresolved(endpoint.getAddress(), endpoint.getPort());
            weights.merge(
                    address,
                    list.shareOf(instance),
                    (one, other) -> new Weighted.Share(one.weight() + other.weight(), one.distance()));
        }
        List<EquivalentAddressGroup> addresses = new ArrayList<>();
        weights.keySet().forEach(address -> addresses.add(new EquivalentAddressGroup(address)));
        WeightedBalancer.Target target = new WeightedBalancer.Target(service, weights, channel.getOffloadExecutor());
        Map<String, ?> config = Map.of("loadBalancingConfig", List.of(Map.of(WeightedBalancer.POLICY, Map.of())));
        return ResolutionResult.newBuilder()
                .setAddressesOrError(StatusOr.fromValue(addresses))
                .setAttributes(Attributes.newBuilder()
                        .set(WeightedBalancer.TARGET, target)
                        .build())
                .setServiceConfig(channel.getServiceConfigParser().parseServiceConfig(config))
                .build();
    }

    static final class Provider extends NameResolverProvider {
        static {
            LoadBalancerRegistry.getDefaultRegistry().register(new WeightedBalancer.Provider());
        }

        private final ServiceWatcher services;

        Provider(ServiceWatcher services) {
            this.services = services;
        }

        @Override
        public NameResolver newNameResolver(URI target, Args channel) {
            return getDefaultScheme().equals(target.getScheme())
                    ? new ServiceResolver(services, target, channel)
                    : null;
        }

        @Override
        public String getDefaultScheme() {
            return "quorate";
        }

        @Override
        protected boolean isAvailable() {
            return true;
        }

        /** Is below that of DNS, which stays the default for targets without a scheme. */
        @Override
        protected int priority() {
            return 1;
        }
    }
}
