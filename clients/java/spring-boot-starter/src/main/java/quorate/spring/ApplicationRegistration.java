package quorate.spring;

import java.net.InetAddress;
import java.util.Map;
import org.springframework.boot.context.event.ApplicationReadyEvent;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.ApplicationContext;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.context.event.EventListener;
import org.springframework.core.Ordered;
import org.springframework.core.annotation.Order;
import org.springframework.core.env.Environment;
import org.springframework.util.StringUtils;
import quorate.Quorate;
import quorate.Registration;
import quorate.Spec;

/** Registers the web server when the application is ready, and drains it before anything else stops. */
final class ApplicationRegistration {
    private final Quorate client;
    private final ApplicationContext context;
    private Registration registration;

    ApplicationRegistration(Quorate client, ApplicationContext context) {
        this.client = client;
        this.context = context;
    }

    @EventListener
    synchronized void register(ApplicationReadyEvent event) {
        Environment environment = context.getEnvironment();
        QuorateProperties.Instance instance =
                QuorateProperties.bind(Binder.get(environment)).instance();
        // The server sets this property when it listens. Its event is in another package in Spring Boot 4.
        Integer port =
                instance.port() != null ? instance.port() : environment.getProperty("local.server.port", Integer.class);
        if (event.getApplicationContext() != context || !instance.register() || port == null) {
            return;
        }
        String name =
                instance.service() != null ? instance.service() : environment.getProperty("spring.application.name");
        if (!StringUtils.hasText(name)) {
            throw new IllegalStateException(
                    "set spring.application.name to the name of the service, or quorate.instance.register to false");
        }
        boolean hasTls = environment.getProperty("server.ssl.enabled", Boolean.class, true)
                && Binder.get(environment).bind("server.ssl", Map.class).isBound();
        Spec spec = instance.spec(name, port).protocol(hasTls ? "https" : "http");
        InetAddress bound = Binder.get(environment)
                .bind("server.address", InetAddress.class)
                .orElse(null);
        if (instance.address().isEmpty() && bound != null && !bound.isAnyLocalAddress()) {
            spec.address(bound.getHostAddress());
        }
        registration = client.register(spec);
    }

    /** Precedes the graceful shutdown of the server, and the executors that refuse tasks after this event. */
    @EventListener
    @Order(Ordered.HIGHEST_PRECEDENCE)
    synchronized void drain(ContextClosedEvent event) {
        if (event.getApplicationContext() == context && registration != null) {
            registration.close();
        }
    }
}
