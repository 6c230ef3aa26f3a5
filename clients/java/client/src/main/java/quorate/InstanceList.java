package quorate;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.dynatrace.hash4j.hashing.Hasher64;
import com.dynatrace.hash4j.hashing.Hashing;
import java.util.List;
import quorate.registry.v1.Instance;

/** One state of a service, prepared for picks. */
final class InstanceList {
    private static final List<String> NO_TRAFFIC = List.of("no-port", "health-check");
    private static final double LN_2 = 0.6931471805599453;

    final List<Instance> all;
    /** Those with a port and a weight. */
    final List<Instance> callable;
    /** The callable instances in the preferred zone, or else in the region, or else all. */
    final Weighted<Instance> preferred;

    private final Options options;
    private final byte[][] ids;

    InstanceList(List<Instance> all, Options options) {
        this.all = all;
        this.options = options;
        callable = all.stream()
                .filter(instance -> instance.getWeight() > 0
                        && !NO_TRAFFIC.contains(instance.getEndpoints(0).getProtocol()))
                .toList();
        ids = callable.stream()
                .map(instance -> instance.getId().getBytes(UTF_8))
                .toArray(byte[][]::new);
        preferred = new Weighted<>(callable, this::shareOf);
    }

    Weighted.Share shareOf(Instance instance) {
        boolean isInZone = !options.preferZone.isEmpty() && options.preferZone.equals(instance.getZone());
        boolean isInRegion = !options.preferRegion.isEmpty() && options.preferRegion.equals(instance.getRegion());
        return new Weighted.Share(instance.getWeight(), isInZone ? 0 : isInRegion ? 1 : 2);
    }

    InstanceList without(String id) {
        return new InstanceList(
                callable.stream().filter(other -> !other.getId().equals(id)).toList(), options);
    }

    /**
     * Is weighted rendezvous hashing, bit for bit as in the members: each instance draws from an exponential
     * distribution with its weight as the rate, and the lowest value wins.
     */
    Instance pickByHash(String key) {
        Hasher64 hasher = Hashing.xxh3_64(Hashing.xxh3_64().hashBytesToLong(key.getBytes(UTF_8)));
        int best = 0;
        double lowest = Double.POSITIVE_INFINITY;
        for (int index = 0; index < ids.length; index++) {
            double uniform = (hasher.hashBytesToLong(ids[index]) >>> 12) * 0x1p-52;
            double weight = callable.get(index).getWeight();
            // -ln(1 - x) is at least x, which saves most logarithms.
            double value = uniform > lowest * weight ? lowest : -ln(1 - uniform) / weight;
            if (value < lowest) {
                best = index;
                lowest = value;
            }
        }
        return callable.get(best);
    }

    /** Is the logarithm of the members, which is the same on all machines. */
    private static double ln(double number) {
        double mantissa = number;
        int halvings = 0;
        while (mantissa <= Math.sqrt(2) / 2) {
            mantissa *= 2;
            halvings++;
        }
        double ratio = (mantissa - 1) / (mantissa + 1);
        double square = ratio * ratio;
        double sum = 0;
        for (int divisor = 19; divisor > 0; divisor -= 2) {
            sum = sum * square + 1.0 / divisor;
        }
        return 2 * ratio * sum - halvings * LN_2;
    }
}
