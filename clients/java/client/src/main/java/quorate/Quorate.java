package quorate;

import io.grpc.Channel;
import io.grpc.ConnectivityState;
import io.grpc.NameResolverRegistry;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;

/**
 * A client of one cluster. It keeps one connection to a member, and moves to another member if that one fails. A
 * process needs only one, and all its objects can be used by several threads.
 *
 * <p>The first open client resolves the gRPC targets {@code quorate:///SERVICE} of the process.
 */
public final class Quorate implements AutoCloseable {
    private final Members members;
    private final ServiceWatcher services;
    private final Keys keys;
    private final ServiceResolver.Provider resolver;
    private final Set<Registration> registrations = ConcurrentHashMap.newKeySet();

    private Quorate(Options options) {
        members = new Members(options);
        services = new ServiceWatcher(members);
        keys = new Keys(members);
        resolver = new ServiceResolver.Provider(services);
        NameResolverRegistry.getDefaultRegistry().register(resolver);
    }

    /** Returns a client with the settings of the environment, such as {@code QUORATE_CREDENTIALS}. */
    public static Quorate connect() {
        return connect(new Options());
    }

    /** Checks the options, and returns a client after one attempt to connect. A failure of that is no error. */
    public static Quorate connect(Options options) {
        return new Quorate(options.complete());
    }

    /** Registers an instance until the registration or the client is closed. */
    public Registration register(Spec spec) {
        Registration registration = new Registration(members, spec, registrations::remove);
        registrations.add(registration);
        return registration;
    }

    /** Starts to watch the instances of a service that can be called. The service need not exist. */
    public Service watch(String service) {
        return watch(service, new Filter());
    }

    /** Starts to watch the instances that match a filter. */
    public Service watch(String service, Filter filter) {
        return new Service(service, services.add(service, filter, list -> {}));
    }

    /** Returns the keys in the namespace of this client. */
    public Keys keys() {
        return keys;
    }

    /**
     * Returns the channel to the current member, for the generated stubs. It sends the token, and repeats no call. Get
     * it for each call, because a failover closes it.
     */
    public Channel channel() {
        Members.Connection connection = members.current();
        if (connection.channel().getState(false) == ConnectivityState.TRANSIENT_FAILURE) {
            members.report(connection, QuorateException.unavailable("the connection has failed"));
        }
        return members.current().channel();
    }

    /** Closes the registrations, ends the watches so that no drain waits for them, and disconnects. */
    @Override
    public void close() {
        List<CompletableFuture<Void>> closing = registrations.stream()
                .map(registration -> Members.background("drain", registration::close))
                .toList();
        closing.forEach(CompletableFuture::join);
        NameResolverRegistry.getDefaultRegistry().deregister(resolver);
        // The limit lets a listener close the client.
        CompletableFuture.allOf(services.close(), keys.close())
                .completeOnTimeout(null, 2, TimeUnit.SECONDS)
                .join();
        members.close();
    }
}
