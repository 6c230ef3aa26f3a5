package application;

import org.springframework.beans.factory.ObjectProvider;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.client.loadbalancer.LoadBalanced;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.Environment;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestClient;
import org.springframework.web.reactive.function.client.WebClient;

/** An application that reports its properties, and calls other ones. */
@SpringBootApplication
public class Application {
    /** Runs until SIGTERM. */
    public static void main(String[] arguments) {
        SpringApplication.run(Application.class, arguments);
    }

    @Bean
    @LoadBalanced
    RestClient.Builder restClient() {
        return RestClient.builder();
    }

    @Bean
    @LoadBalanced
    WebClient.Builder webClient() {
        return WebClient.builder();
    }

    @RestController
    record Routes(
            Environment environment, ObjectProvider<RestClient.Builder> rest, ObjectProvider<WebClient.Builder> web) {
        @GetMapping("/property/{name}")
        String property(@PathVariable String name) {
            return environment.getProperty(name, "unset");
        }

        @GetMapping("/rest")
        String callBlocking() {
            return rest.getObject()
                    .build()
                    .get()
                    .uri("http://stock/property/server.port")
                    .retrieve()
                    .body(String.class);
        }

        @GetMapping("/web")
        String callReactive() {
            WebClient client = web.getObject().build();
            return client.get()
                    .uri("http://stock/property/server.port")
                    .retrieve()
                    .bodyToMono(String.class)
                    .block();
        }
    }
}
