package quorate;

import java.util.Arrays;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Function;

/** Picks the nearest items in proportion to their weights, which are above 0. */
final class Weighted<T> {
    private final List<T> items;
    /** The sum of the weights up to and including each item. */
    private final long[] ends;

    /** The claim of an item to picks. Only the items with the lowest distance get any. */
    record Share(long weight, int distance) {}

    Weighted(List<T> all, Function<T, Share> shareOf) {
        int nearest = all.stream().map(shareOf).mapToInt(Share::distance).min().orElse(0);
        items = all.stream()
                .filter(item -> shareOf.apply(item).distance == nearest)
                .toList();
        ends = items.stream().map(shareOf).mapToLong(Share::weight).toArray();
        for (int index = 1; index < ends.length; index++) {
            ends[index] += ends[index - 1];
        }
    }

    T pick() {
        int found = Arrays.binarySearch(ends, 1 + ThreadLocalRandom.current().nextLong(ends[ends.length - 1]));
        return items.get(found >= 0 ? found : -found - 1);
    }
}
