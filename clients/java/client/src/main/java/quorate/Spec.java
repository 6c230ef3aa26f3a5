package quorate;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import quorate.registry.v1.Check;
import quorate.registry.v1.Endpoint;
import quorate.registry.v1.RegisterRequest;

/** Describes an instance. */
public final class Spec {
    final RegisterRequest.Builder request = RegisterRequest.newBuilder().setTtlMs(15_000);
    final Endpoint.Builder endpoint = request.addEndpointsBuilder();
    Duration drainTimeout = Duration.ofSeconds(20);
    boolean background;

    /** Describes an instance of a service at a port of this host. */
    public Spec(String service, int port) {
        Options.require(port >= 1 && port <= 65_535, "port: give a number from 1 to 65535");
        request.setService(service);
        endpoint.setPort(port);
    }

    /** Sets where callers reach the instance. The default is the address from which this host reaches the members. */
    public Spec address(String address) {
        endpoint.setAddress(address);
        return this;
    }

    /** Names the protocol of the port, such as "grpc" or "http". */
    public Spec protocol(String protocol) {
        endpoint.setProtocol(protocol);
        return this;
    }

    /** Sets the id within the service. The default is ADDRESS-PORT, which replaces any instance with that id. */
    public Spec id(String id) {
        request.setId(id);
        return this;
    }

    /** Sets a name that outlasts a restart. Another owner cannot take the id. The default is the host name. */
    public Spec owner(String owner) {
        request.setOwner(owner);
        return this;
    }

    /** Sets the version of the program. */
    public Spec version(String version) {
        request.setVersion(version);
        return this;
    }

    /** Sets where the instance runs. Either may be empty. */
    public Spec locality(String zone, String region) {
        request.setZone(zone).setRegion(region);
        return this;
    }

    /** Sets the share of the traffic, 0 to 65,535. The default is 100. */
    public Spec weight(int weight) {
        request.setWeight(weight);
        return this;
    }

    /** Adds tags for filters. */
    public Spec tags(String... tags) {
        request.addAllTags(List.of(tags));
        return this;
    }

    /** Adds metadata for selectors. */
    public Spec metadata(Map<String, String> metadata) {
        request.putAllMetadata(metadata);
        return this;
    }

    /** Adds a health check that the members run. */
    public Spec check(Check check) {
        request.addChecks(check);
        return this;
    }

    /** Sets the time after which the instance disappears if its process dies. The default is 15 seconds. */
    public Spec ttl(Duration ttl) {
        Options.require(ttl.toMillis() >= 2000, "TTL: give at least 2 seconds");
        request.setTtlMs(ttl.toMillis());
        return this;
    }

    /** Limits the wait for the callers. The default of 20 seconds outlasts a caller that has crashed. */
    public Spec drainTimeout(Duration timeout) {
        Options.require(timeout.toMillis() > 0 && timeout.toMillis() <= 600_000, "drain timeout: give 1 ms to 10 min");
        drainTimeout = timeout;
        return this;
    }

    /** Lets the registration succeed while no member responds. The client then registers as soon as one does. */
    public Spec background(boolean background) {
        this.background = background;
        return this;
    }
}
