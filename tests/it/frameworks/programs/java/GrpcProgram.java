package program;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.grpc.CallOptions;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.InsecureServerCredentials;
import io.grpc.MethodDescriptor;
import io.grpc.ServerServiceDefinition;
import io.grpc.StatusRuntimeException;
import io.grpc.stub.ClientCalls;
import io.grpc.stub.ServerCalls;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.time.Duration;

/** Responds with its name. With the name `caller`, it calls `orders` instead, and prints each result. */
public class GrpcProgram {
    private static final String NAME = System.getenv("NAME");

    private static final MethodDescriptor<String, String> METHOD = MethodDescriptor.newBuilder(new Text(), new Text())
            .setType(MethodDescriptor.MethodType.UNARY)
            .setFullMethodName("Orders/Name")
            .build();

    public static void main(String[] arguments) throws IOException, InterruptedException {
        if (NAME.equals("caller")) {
            call();
        }
        var service = ServerServiceDefinition.builder("Orders").addMethod(METHOD, ServerCalls.asyncUnaryCall((_, reply) -> {
            reply.onNext(NAME);
            reply.onCompleted();
        }));
        var server = Grpc.newServerBuilderForPort(8080, InsecureServerCredentials.create());
        server.addService(service.build()).build().start().awaitTermination();
    }

    private static void call() throws InterruptedException {
        var channel = Grpc.newChannelBuilder("xds:///orders", InsecureChannelCredentials.create()).build();
        while (true) {
            try {
                var options = CallOptions.DEFAULT.withDeadlineAfter(Duration.ofSeconds(10));
                System.out.println("response " + ClientCalls.blockingUnaryCall(channel, METHOD, options, ""));
            } catch (StatusRuntimeException error) {
                System.out.println("failure " + error);
            }
            Thread.sleep(50);
        }
    }

    private static class Text implements MethodDescriptor.Marshaller<String> {
        @Override
        public InputStream stream(String text) {
            return new ByteArrayInputStream(text.getBytes(UTF_8));
        }

        @Override
        public String parse(InputStream bytes) {
            try {
                return new String(bytes.readAllBytes(), UTF_8);
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        }
    }
}
