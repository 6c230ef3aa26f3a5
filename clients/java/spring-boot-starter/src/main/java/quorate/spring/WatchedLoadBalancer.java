package quorate.spring;

import java.util.List;
import org.springframework.cloud.client.DefaultServiceInstance;
import org.springframework.cloud.client.ServiceInstance;
import org.springframework.cloud.client.loadbalancer.DefaultResponse;
import org.springframework.cloud.client.loadbalancer.Request;
import org.springframework.cloud.client.loadbalancer.Response;
import org.springframework.cloud.client.loadbalancer.RetryableRequestContext;
import org.springframework.cloud.loadbalancer.core.ReactorServiceInstanceLoadBalancer;
import org.springframework.cloud.loadbalancer.core.ServiceInstanceListSupplier;
import org.springframework.cloud.loadbalancer.support.LoadBalancerClientFactory;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.Environment;
import quorate.Quorate;
import quorate.Service;
import quorate.registry.v1.Endpoint;
import quorate.registry.v1.Instance;
import reactor.core.publisher.Flux;
import reactor.core.publisher.Mono;
import reactor.core.scheduler.Schedulers;

/** Picks from the watched list for each call. No cache is in between, so that a drain covers these calls. */
record WatchedLoadBalancer(String name, Service service) implements ReactorServiceInstanceLoadBalancer, AutoCloseable {
    @Override
    @SuppressWarnings("rawtypes") // The interface has the raw type.
    public Mono<Response<ServiceInstance>> choose(Request request) {
        ServiceInstance failed = request.getContext() instanceof RetryableRequestContext retry
                ? retry.getPreviousServiceInstance()
                : null;
        return Mono.fromFuture(() -> service.pickAsync(failed == null ? null : failed.getInstanceId()))
                .map(instance -> new DefaultResponse(convert(instance)));
    }

    @Override
    public void close() {
        service.close();
    }

    private ServiceInstance convert(Instance instance) {
        Endpoint endpoint = Service.endpointOf(instance, "http");
        if (!endpoint.getProtocol().equals("http")) {
            endpoint = Service.endpointOf(instance, "https");
        }
        String host = endpoint.getAddress().contains(":") ? "[" + endpoint.getAddress() + "]" : endpoint.getAddress();
        boolean isSecure = endpoint.getProtocol().equals("https");
        return new DefaultServiceInstance(
                instance.getId(), name, host, endpoint.getPort(), isSecure, instance.getMetadataMap());
    }

    /** The beans in the context that Spring Cloud creates for each called service. */
    static class Beans {
        @Bean
        WatchedLoadBalancer quorateLoadBalancer(Quorate client, Environment environment) {
            String name = environment.getProperty(LoadBalancerClientFactory.PROPERTY_NAME);
            return new WatchedLoadBalancer(name, client.watch(name));
        }

        /** Replaces the supplier of Spring Cloud, which caches a list for 35 seconds. */
        @Bean
        ServiceInstanceListSupplier quorateInstances(WatchedLoadBalancer balancer) {
            return new ServiceInstanceListSupplier() {
                @Override
                public String getServiceId() {
                    return balancer.name;
                }

                @Override
                public Flux<List<ServiceInstance>> get() {
                    return Mono.fromSupplier(balancer.service::instances)
                            .subscribeOn(Schedulers.boundedElastic())
                            .map(instances -> instances.stream()
                                    .filter(instance -> instance.getWeight() > 0)
                                    .map(balancer::convert)
                                    .toList())
                            .flux();
                }
            };
        }
    }
}
