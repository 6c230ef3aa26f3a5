package quorate;

import java.util.List;
import quorate.registry.v1.WatchFilter;

/** Selects instances. All conditions must hold. */
public final class Filter {
    final WatchFilter.Builder conditions = WatchFilter.newBuilder();
    String namespace;

    /** Replaces the namespace of the client. */
    public Filter namespace(String namespace) {
        this.namespace = namespace;
        return this;
    }

    /** Requires an exact version, or a range such as "^1.2". */
    public Filter version(String version) {
        conditions.setVersion(version);
        return this;
    }

    /** Requires a zone. */
    public Filter zone(String zone) {
        conditions.setZone(zone);
        return this;
    }

    /** Requires these tags. */
    public Filter tags(String... tags) {
        conditions.addAllTags(List.of(tags));
        return this;
    }

    /** Adds conditions on the metadata: "k=v", "k!=v", "k" or "!k". */
    public Filter selectors(String... selectors) {
        conditions.addAllSelectors(List.of(selectors));
        return this;
    }
}
