package quorate.spring;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.springframework.boot.context.properties.bind.BindHandler;
import org.springframework.boot.context.properties.bind.Bindable;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.context.properties.bind.DefaultValue;
import org.springframework.boot.context.properties.bind.handler.NoUnboundElementsBindHandler;
import org.springframework.boot.context.properties.source.UnboundElementsSourceFilter;
import quorate.Options;
import quorate.Spec;

/** The properties below {@code quorate}. {@link Options} and {@link Spec} describe them. */
record QuorateProperties(
        @DefaultValue("true") boolean enabled,
        String credentials,
        @DefaultValue List<String> endpoints,
        String token,
        String tokenFile,
        String namespace,
        String preferZone,
        String preferRegion,
        @DefaultValue("true") boolean discovery,
        @DefaultValue("10s") Duration timeout,
        @DefaultValue Instance instance) {

    record Instance(
            @DefaultValue("true") boolean register,
            String service,
            @DefaultValue("") String address,
            Integer port,
            @DefaultValue("") String id,
            @DefaultValue("") String version,
            @DefaultValue("") String zone,
            @DefaultValue("") String region,
            @DefaultValue("100") int weight,
            @DefaultValue List<String> tags,
            @DefaultValue Map<String, String> metadata,
            @DefaultValue("15s") Duration ttl,
            @DefaultValue("20s") Duration drainTimeout,
            boolean background) {

        Spec spec(String name, int serverPort) {
            return new Spec(name, serverPort)
                    .address(address)
                    .id(id)
                    .version(version)
                    .locality(zone, region)
                    .weight(weight)
                    .tags(tags.toArray(String[]::new))
                    .metadata(metadata)
                    .ttl(ttl)
                    .drainTimeout(drainTimeout)
                    .background(background);
        }
    }

    static QuorateProperties bind(Binder binder) {
        // Refuses a mistyped name. The environment has further variables with this prefix.
        BindHandler strict = new NoUnboundElementsBindHandler(BindHandler.DEFAULT, new UnboundElementsSourceFilter());
        return binder.bindOrCreate("quorate", Bindable.of(QuorateProperties.class), strict);
    }

    Options options() {
        return new Options()
                .credentials(credentials)
                .endpoints(String.join(",", endpoints))
                .token(token)
                .tokenFile(tokenFile)
                .namespace(namespace)
                .prefer(preferZone, preferRegion)
                .discovery(discovery)
                .timeout(timeout);
    }

    /** Leaves out the token. */
    @Override
    public String toString() {
        return "QuorateProperties";
    }
}
