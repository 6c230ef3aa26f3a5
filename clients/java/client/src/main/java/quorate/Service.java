package quorate;

import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import quorate.registry.v1.Endpoint;
import quorate.registry.v1.Instance;

/**
 * The watched list of a service. It keeps its last state while the cluster is down. Its methods return from memory.
 * Before the first state, they wait for at most the timeout of the client.
 */
public final class Service implements AutoCloseable {
    final String name;
    final Replica<Instance, InstanceList> replica;

    Service(String name, Replica<Instance, InstanceList> replica) {
        this.name = name;
        this.replica = replica;
    }

    /** Returns the endpoint of an instance with this protocol, or else its main endpoint. */
    public static Endpoint endpointOf(Instance instance, String protocol) {
        return instance.getEndpointsList().stream()
                .filter(endpoint -> endpoint.getProtocol().equals(protocol))
                .findFirst()
                .orElse(instance.getEndpoints(0));
    }

    /** Returns the instances, ordered by id. */
    public List<Instance> instances() {
        return replica.get().all;
    }

    /** Returns a random instance in proportion to the weights, from the preferred zone if the client has one. */
    public Instance pick() {
        return callable(replica.get()).preferred.pick();
    }

    /**
     * Picks like {@link #pick}, and does not block before the first state. It returns the instance with the id {@code
     * avoided}, which may be null, only if there is no other one.
     */
    public CompletableFuture<Instance> pickAsync(String avoided) {
        return replica.getAsync().thenApply(list -> {
            InstanceList others = avoided == null ? list : list.without(avoided);
            return callable(others.callable.isEmpty() ? list : others).preferred.pick();
        });
    }

    /**
     * Returns the same instance for the same key while that instance exists, in all libraries and members. It follows
     * the weights, ignores the zones, and takes time in proportion to the number of instances.
     */
    public Instance pickHash(String key) {
        return callable(replica.get()).pickByHash(key);
    }

    /** Returns the time since the cluster last confirmed the list, which it does every 10 seconds, if it ever has. */
    public Optional<Duration> age() {
        return replica.age();
    }

    /**
     * Calls a function with the current list, and after changes. A drain waits until it has returned, and so do the
     * other services of the client: it must not block.
     */
    public void onChange(Consumer<List<Instance>> listener) {
        replica.listen(list -> listener.accept(list.all));
    }

    /** Ends the watch. */
    @Override
    public void close() {
        replica.close();
    }

    InstanceList callable(InstanceList list) {
        if (list.callable.isEmpty()) {
            throw QuorateException.noInstance(name);
        }
        return list;
    }
}
