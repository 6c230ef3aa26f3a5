package quorate;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import com.google.common.net.InetAddresses;
import io.grpc.CallOptions;
import io.grpc.CompositeChannelCredentials;
import io.grpc.Context;
import io.grpc.Grpc;
import io.grpc.ManagedChannel;
import io.grpc.ManagedChannelBuilder;
import io.grpc.MethodDescriptor;
import io.grpc.StatusRuntimeException;
import io.grpc.stub.ClientCalls;
import java.io.IOException;
import java.net.DatagramSocket;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.security.SecureRandom;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.TreeSet;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ThreadLocalRandom;
import quorate.cluster.v1.ClusterGrpc;
import quorate.cluster.v1.Member;
import quorate.cluster.v1.StatusRequest;

/** Holds the one connection of a client, and replaces it when its member fails. */
final class Members {
    /** Bounds the pause between attempts, so that a client returns soon after an outage. */
    static final long PAUSE_MAX_MS = 2000;

    private static final long DISCOVERY_INTERVAL_MS = 60_000;
    private static final System.Logger LOGGER = System.getLogger("quorate");

    record Connection(String address, ManagedChannel channel) {}

    final Options options;
    /** The name of this host, cut to the length that members accept. */
    final String hostName = hostName();

    private final AccessSource source;
    private final CountDownLatch closed = new CountDownLatch(1);
    private volatile Connection current;
    private volatile List<String> advertised = List.of();

    Members(Options options) {
        this.options = options;
        source = new AccessSource(options);
        List<String> endpoints = source.current().endpoints();
        current = dial(endpoints.get(ThreadLocalRandom.current().nextInt(endpoints.size())));
        warmUp();
        if (options.discovery) {
            background("discovery", this::discover);
        }
    }

    Connection current() {
        return current;
    }

    /** Moves to the next member if the failure calls for it. That ends all calls on the connection. */
    synchronized void report(Connection failed, QuorateException failure) {
        if (!failure.needsOtherMember() || failed != current || closed.getCount() == 0) {
            return;
        }
        TreeSet<String> addresses = new TreeSet<>(source.current().endpoints());
        addresses.addAll(advertised);
        try {
            current = dial(Objects.requireNonNullElse(addresses.higher(failed.address), addresses.first()));
            failed.channel.shutdownNow();
        } catch (QuorateException error) {
            warn("cannot connect to another member", error);
        }
    }

    synchronized void close() {
        closed.countDown();
        current.channel.shutdownNow();
    }

    /** Sends a request that may be repeated, and leaves time for four members that hang. */
    <Q, R> R call(MethodDescriptor<Q, R> method, Q request) {
        return call(method, request, options.timeout.toMillis(), options.timeout.toMillis() / 4);
    }

    /** Repeats a request until a member accepts or refuses it. */
    <Q, R> R call(MethodDescriptor<Q, R> method, Q request, long totalMs, long attemptMs) {
        long deadline = now() + totalMs;
        for (int failures = 0; closed.getCount() > 0; failures++) {
            Connection connection = current;
            CallOptions limit =
                    CallOptions.DEFAULT.withDeadlineAfter(Math.min(attemptMs, deadline - now()), MILLISECONDS);
            // The deadline of a call that this thread serves is no failure of the member.
            Context outer = Context.ROOT.attach();
            try {
                return ClientCalls.blockingUnaryCall(connection.channel, method, limit, request);
            } catch (StatusRuntimeException error) {
                QuorateException failure = Thread.currentThread().isInterrupted()
                        ? QuorateException.interrupted()
                        : QuorateException.of(error.getStatus(), error.getTrailers());
                report(connection, failure);
                long pause = backoff(failures);
                if (!failure.isTemporary() || now() + pause >= deadline) {
                    throw failure.toFinal();
                }
                sleep(pause, closed);
            } finally {
                Context.ROOT.detach(outer);
            }
        }
        throw QuorateException.closed();
    }

    /** Returns the address from which this host reaches the members: on loopback only if all members are. */
    String localAddress() {
        List<String> addresses = new ArrayList<>(list());
        addresses.add(0, current.address);
        InetAddress found = null;
        for (String address : addresses) {
            int separator = address.lastIndexOf(':');
            int port = Integer.parseInt(address.substring(separator + 1));
            // Selects a route, and sends no packet.
            try (DatagramSocket socket = new DatagramSocket()) {
                socket.connect(new InetSocketAddress(address.substring(0, separator), port));
                found = found == null || found.isLoopbackAddress() ? socket.getLocalAddress() : found;
            } catch (IOException unreachable) {
                continue;
            }
        }
        Options.require(found != null, "address: this host has no route to a member; give the address of the instance");
        return InetAddresses.toAddrString(found).replaceFirst("%.*", "");
    }

    /** Sends one request with the whole timeout. With little processor time, loading gRPC outlasts a usual attempt. */
    private void warmUp() {
        try {
            ClusterGrpc.newBlockingStub(current.channel)
                    .withDeadlineAfter(options.timeout.toMillis(), MILLISECONDS)
                    .status(StatusRequest.getDefaultInstance());
        } catch (StatusRuntimeException error) {
            report(current, QuorateException.of(error.getStatus(), error.getTrailers()));
        }
    }

    private Connection dial(String address) {
        Access access = source.current();
        try {
            ManagedChannelBuilder<?> builder = Grpc.newChannelBuilder(
                            "dns:///" + address.replace("[", "%5B").replace("]", "%5D"),
                            CompositeChannelCredentials.create(access.transport(), source))
                    .proxyDetector(target -> null)
                    .disableServiceConfigLookUp()
                    .directExecutor();
            if (!access.serverName().isEmpty()) {
                builder.overrideAuthority(access.serverName());
            }
            return new Connection(address, builder.build());
        } catch (RuntimeException error) {
            throw QuorateException.invalid("endpoints or TLS files: " + error.getMessage());
        }
    }

    /** Keeps the addresses of the members current, so that the client outlasts those that it was given. */
    private void discover() {
        long pause = 0;
        while (sleep(pause, closed)) {
            try {
                advertised = list();
                pause = advertised.isEmpty() ? PAUSE_MAX_MS : DISCOVERY_INTERVAL_MS;
            } catch (QuorateException error) {
                pause = PAUSE_MAX_MS;
            }
        }
    }

    private List<String> list() {
        return call(ClusterGrpc.getStatusMethod(), StatusRequest.getDefaultInstance()).getMembersList().stream()
                .map(Member::getClientAddress)
                .filter(address -> !address.isEmpty())
                .toList();
    }

    private static String hostName() {
        try {
            return InetAddress.getLocalHost().getHostName().replaceFirst("(?<=.{64}).+", "");
        } catch (IOException unresolved) {
            return Options.firstOf(System.getenv("HOSTNAME"));
        }
    }

    /** Returns the pause after a failed attempt. The first ones are short, so that a lease outlasts an election. */
    static long backoff(int earlierFailures) {
        long limit = Math.min(50L << Math.min(earlierFailures, 6), PAUSE_MAX_MS);
        return ThreadLocalRandom.current().nextLong(limit / 2, limit);
    }

    /** Returns whether the time has passed before the latch has opened. */
    static boolean sleep(long milliseconds, CountDownLatch until) {
        try {
            return !until.await(milliseconds, MILLISECONDS);
        } catch (InterruptedException error) {
            throw QuorateException.interrupted();
        }
    }

    /** Runs work on a thread of its own, which does not keep the process alive. */
    static CompletableFuture<Void> background(String name, Runnable work) {
        return CompletableFuture.runAsync(work, task -> {
            Thread thread = new Thread(task, "quorate-" + name);
            thread.setDaemon(true);
            thread.start();
        });
    }

    /** Returns the milliseconds of a monotonic clock. */
    static long now() {
        return System.nanoTime() / 1_000_000;
    }

    /** Returns a number above 0 that JSON can represent exactly. */
    static long randomId() {
        return new SecureRandom().nextLong(1, 1L << 53);
    }

    static void warn(String problem, Throwable error) {
        LOGGER.log(System.Logger.Level.WARNING, problem + ": " + error.getMessage());
    }
}
