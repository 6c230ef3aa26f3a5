package quorate.spring;

import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.ConditionalOnProperty;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.cloud.loadbalancer.annotation.LoadBalancerClients;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.PropertySource;
import org.springframework.core.env.Environment;
import quorate.Quorate;

/** Provides the client, registers the application, and lets {@code @LoadBalanced} clients use watched lists. */
@AutoConfiguration
@ConditionalOnProperty(name = "quorate.enabled", matchIfMissing = true)
@PropertySource("classpath:quorate/spring/defaults.properties")
@LoadBalancerClients(defaultConfiguration = WatchedLoadBalancer.Beans.class)
public class QuorateAutoConfiguration {
    @Bean
    @ConditionalOnMissingBean
    Quorate quorate(Environment environment) {
        return Quorate.connect(QuorateProperties.bind(Binder.get(environment)).options());
    }

    @Bean
    ApplicationRegistration quorateRegistration(Quorate client, ApplicationContext context) {
        return new ApplicationRegistration(client, context);
    }
}
