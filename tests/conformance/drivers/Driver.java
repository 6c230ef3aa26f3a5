import static java.nio.charset.StandardCharsets.UTF_8;

import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import okhttp3.OkHttpClient;
import okhttp3.Request;
import okhttp3.RequestBody;
import okhttp3.Response;
import quorate.KeyWatch;
import quorate.Keys;
import quorate.Options;
import quorate.Quorate;
import quorate.QuorateException;
import quorate.Registration;
import quorate.Service;
import quorate.ServiceInterceptor;
import quorate.Spec;
import quorate.cluster.v1.ClusterGrpc;
import quorate.cluster.v1.StatusRequest;
import quorate.registry.v1.Instance;

/** The driver of the Java library. driver.py in the directory above describes the commands. */
final class Driver {
    private final Map<String, Service> services = new HashMap<>();
    private final Map<String, ManagedChannel> channels = new HashMap<>();
    private final Map<String, OkHttpClient> callers = new HashMap<>();
    private Quorate client;
    private Registration registration;
    private KeyWatch keyWatch;

    public static void main(String[] arguments) throws IOException {
        Driver driver = new Driver();
        respond(() -> {
            Options options = new Options().prefer(System.getenv("PREFER_ZONE"), System.getenv("PREFER_REGION"));
            driver.client = Quorate.connect(options);
            return Stream.of();
        });
        if (driver.client != null) {
            BufferedReader input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
            input.lines().forEach(line -> respond(() -> driver.execute(line.split(" "))));
            driver.client.close();
        }
    }

    private static void respond(Supplier<Stream<?>> action) {
        try {
            System.out.println(action.get().map(Object::toString).collect(Collectors.joining(" ", "ok ", "")));
        } catch (RuntimeException error) {
            String reason = error instanceof QuorateException known ? known.reason() : "FAILED";
            System.out.println("error " + reason + " " + error.getMessage());
        }
    }

    private Stream<?> execute(String[] words) {
        return switch (words[0]) {
            case "list" -> watch(words[1]).instances().stream().map(Instance::getId);
            case "age" -> watch(words[1]).age().stream().map(age -> age.toMillis() / 1000.0);
            case "pick" -> repeat(words[2], () -> watch(words[1]).pick().getId());
            case "hash" ->
                Arrays.stream(words)
                        .skip(2)
                        .map(key -> watch(words[1]).pickHash(key).getId());
            case "time" -> Stream.of(timePicks(watch(words[1]), words[2].equals("hash")));
            case "grpc" -> repeat(words[2], () -> callGrpc(words[1]));
            case "http" -> repeat(words[2], () -> callHttp(words[1]));
            case "get" ->
                client.keys().get(words[1]).stream()
                        .map(entry -> entry.getValue().toStringUtf8());
            case "put" -> {
                long condition = words.length > 3 ? Long.parseLong(words[3]) : Keys.ALWAYS;
                yield Stream.of(client.keys().put(words[1], words[2].getBytes(UTF_8), condition));
            }
            case "keys" -> {
                keyWatch = keyWatch == null ? client.keys().watch("watched/") : keyWatch;
                yield keyWatch.entries().values().stream()
                        .map(key -> key.getKey() + "=" + key.getValue().toStringUtf8());
            }
            default -> {
                change(words);
                yield Stream.of();
            }
        };
    }

    private void change(String[] words) {
        switch (words[0]) {
            case "register" ->
                registration = client.register(new Spec(words[1], Integer.parseInt(words[3]))
                        .address(words[2].equals("-") ? "" : words[2])
                        .ttl(Duration.ofMillis(Long.parseLong(words[4])))
                        .background(System.getenv("BACKGROUND") != null));
            case "deregister" -> registration.close();
            case "block" ->
                watch(words[1])
                        .onChange(list -> new CompletableFuture<>()
                                .completeOnTimeout(list, 2, TimeUnit.SECONDS)
                                .join());
            case "delete" -> client.keys().delete(words[1], Keys.ALWAYS);
            default -> throw new IllegalArgumentException("unknown command");
        }
    }

    private Service watch(String name) {
        return services.computeIfAbsent(name, client::watch);
    }

    private static Stream<String> repeat(String count, Supplier<String> action) {
        return Stream.generate(action).limit(Long.parseLong(count));
    }

    private static double timePicks(Service service, boolean byHash) {
        long started = System.nanoTime();
        long count = 0;
        while (count % 100 > 0 || System.nanoTime() - started < 1_000_000_000) {
            // Uses the result, so that the compiler keeps the pick.
            count += Math.min(1, (byHash ? service.pickHash("user-4711") : service.pick()).getWeight());
        }
        return (System.nanoTime() - started) / (double) count;
    }

    private String callGrpc(String target) {
        ManagedChannel channel = channels.computeIfAbsent(
                target,
                name -> Grpc.newChannelBuilder(name, InsecureChannelCredentials.create())
                        .build());
        return ClusterGrpc.newBlockingStub(channel)
                .status(StatusRequest.getDefaultInstance())
                .getMembers(0)
                .getClientAddress();
    }

    private String callHttp(String service) {
        OkHttpClient caller = callers.computeIfAbsent(
                service,
                name -> new OkHttpClient.Builder()
                        .addInterceptor(new ServiceInterceptor(watch(name)))
                        .build());
        Request.Builder request = new Request.Builder().url("http://" + service + "/echo?x=1");
        try (Response response = caller.newCall(
                        request.post(RequestBody.create("hello", null)).build())
                .execute()) {
            return response.body().string();
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
