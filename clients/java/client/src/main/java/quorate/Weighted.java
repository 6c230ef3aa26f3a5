package quorate;

import java.util.Arrays;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.ToLongFunction;

/** Picks items in proportion to their weights, which are above 0. */
final class Weighted<T> {
    final List<T> items;
    /** The sum of the weights up to and including each item. */
    private final long[] ends;

    Weighted(List<T> items, ToLongFunction<T> weight) {
        this.items = items;
        ends = items.stream().mapToLong(weight).toArray();
        for (int index = 1; index < ends.length; index++) {
            ends[index] += ends[index - 1];
        }
    }

    T pick() {
        int found = Arrays.binarySearch(ends, 1 + ThreadLocalRandom.current().nextLong(ends[ends.length - 1]));
        return items.get(found >= 0 ? found : -found - 1);
    }
}
