package quorate.spring;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import org.springframework.boot.context.config.ConfigData;
import org.springframework.boot.context.config.ConfigDataLoader;
import org.springframework.boot.context.config.ConfigDataLoaderContext;
import org.springframework.boot.context.config.ConfigDataLocation;
import org.springframework.boot.context.config.ConfigDataLocationResolver;
import org.springframework.boot.context.config.ConfigDataLocationResolverContext;
import org.springframework.boot.context.config.ConfigDataResource;
import org.springframework.boot.context.config.ConfigDataResourceNotFoundException;
import org.springframework.boot.context.config.Profiles;
import org.springframework.core.env.MapPropertySource;
import quorate.Quorate;
import quorate.QuorateException;

/**
 * Implements {@code spring.config.import=quorate:}. The key {@code config/NAME/server/port} becomes the property {@code
 * server.port}, with the folders of Spring Cloud Consul. {@code quorate:PREFIX} imports the keys below that prefix.
 */
public final class KeysImport
        implements ConfigDataLocationResolver<KeysImport.Folders>, ConfigDataLoader<KeysImport.Folders> {
    private static final String SCHEME = "quorate:";

    /** The prefixes of one import. Later ones take precedence. */
    public static final class Folders extends ConfigDataResource {
        private final List<String> prefixes;
        private final String required;
        private final QuorateProperties properties;
        private final boolean isOptional;

        Folders(List<String> prefixes, String required, QuorateProperties properties, boolean isOptional) {
            super(isOptional);
            this.prefixes = prefixes;
            this.required = required;
            this.properties = properties;
            this.isOptional = isOptional;
        }

        @Override
        public String toString() {
            return SCHEME + prefixes;
        }
    }

    @Override
    public boolean isResolvable(ConfigDataLocationResolverContext context, ConfigDataLocation location) {
        return location.hasPrefix(SCHEME);
    }

    /** Waits for the profiles, whose files may also have the settings of the client. */
    @Override
    public List<Folders> resolve(ConfigDataLocationResolverContext context, ConfigDataLocation location) {
        return List.of();
    }

    @Override
    public List<Folders> resolveProfileSpecific(
            ConfigDataLocationResolverContext context, ConfigDataLocation location, Profiles profiles) {
        QuorateProperties properties = QuorateProperties.bind(context.getBinder());
        if (!properties.enabled()) {
            return List.of();
        }
        List<String> prefixes = new ArrayList<>();
        String given = location.getNonPrefixedValue(SCHEME);
        String required = given.endsWith("/") ? given : given + "/";
        if (given.isEmpty()) {
            String name = context.getBinder()
                    .bind("spring.application.name", String.class)
                    .orElse("application");
            required = "config/" + name + "/";
            for (String folder : List.of("config/application", "config/" + name)) {
                prefixes.add(folder + "/");
                profiles.getAccepted().forEach(profile -> prefixes.add(folder + "," + profile + "/"));
            }
        } else {
            prefixes.add(required);
        }
        return List.of(new Folders(prefixes, required, properties, location.isOptional()));
    }

    @Override
    public ConfigData load(ConfigDataLoaderContext context, Folders folders) {
        Map<String, Object> values = new LinkedHashMap<>();
        try (Quorate client = Quorate.connect(folders.properties.options())) {
            // Fails if the token may not read this folder. A watch would only leave its keys out.
            client.keys().get(folders.required);
            for (String prefix : folders.prefixes) {
                client.keys().watch(prefix).entries().forEach((key, entry) -> {
                    String name = key.substring(prefix.length()).replace('/', '.');
                    values.put(name, entry.getValue().toStringUtf8());
                });
            }
        } catch (QuorateException error) {
            if (folders.isOptional) {
                throw new ConfigDataResourceNotFoundException(folders, error);
            }
            throw new IllegalStateException("cannot import " + folders + ": " + error.getMessage(), error);
        }
        return new ConfigData(List.of(new MapPropertySource(folders.toString(), values)));
    }
}
