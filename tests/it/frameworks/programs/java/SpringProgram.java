package program;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.client.loadbalancer.LoadBalancerInterceptor;
import org.springframework.core.env.Environment;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;
import org.springframework.web.client.RestClient;

/** Responds with its name and the property `pool`. With the name `caller`, it also calls `orders`, and prints each result. */
@RestController
@SpringBootApplication(proxyBeanMethods = false)
public class SpringProgram {
    private static final String NAME = System.getenv("NAME");

    private final Environment properties;

    SpringProgram(Environment properties) {
        this.properties = properties;
    }

    public static void main(String[] arguments) throws InterruptedException {
        var context = SpringApplication.run(SpringProgram.class, arguments);
        var balancer = context.getBean(LoadBalancerInterceptor.class);
        var client = RestClient.builder().requestInterceptor(balancer).build();
        while (NAME.equals("caller")) {
            try {
                System.out.println("response " + client.get().uri("http://orders/").retrieve().body(String.class));
            } catch (RuntimeException error) {
                System.out.println("failure " + error);
            }
            Thread.sleep(50);
        }
    }

    @GetMapping("/")
    String respond() {
        return NAME + " " + properties.getProperty("pool", "");
    }
}
