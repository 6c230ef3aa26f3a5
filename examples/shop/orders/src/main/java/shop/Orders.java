package shop;

import static java.util.concurrent.TimeUnit.SECONDS;

import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.RestController;
import quorate.Quorate;
import shop.payments.ChargeRequest;
import shop.payments.PaymentsGrpc;

/** Takes orders, and charges them over gRPC. The starter registers and drains the application. */
@SpringBootApplication
@RestController
public class Orders {
    private final PaymentsGrpc.PaymentsBlockingStub payments;

    @Value("${VERSION}")
    private String version;

    /** Is the key config/orders/currency. */
    @Value("${currency}")
    private String currency;

    /** Takes the client, because the target of the channel needs an open one. */
    Orders(Quorate registry) {
        payments = PaymentsGrpc.newBlockingStub(
                Grpc.newChannelBuilder("quorate:///payments", InsecureChannelCredentials.create())
                        .build());
    }

    /** Runs until SIGTERM. */
    public static void main(String[] arguments) {
        SpringApplication.run(Orders.class, arguments);
    }

    @PostMapping(path = "/orders", produces = "text/plain")
    String order(@RequestParam String item) {
        ChargeRequest charge = ChargeRequest.newBuilder().setItem(item).build();
        String receipt = payments.withDeadlineAfter(20, SECONDS).charge(charge).getReceipt();
        return "orders " + version + " > " + receipt + " in " + currency;
    }
}
