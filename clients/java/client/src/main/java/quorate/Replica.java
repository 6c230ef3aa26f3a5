package quorate;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.SortedMap;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeoutException;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.LongConsumer;
import quorate.WatchStream.Freshness;
import quorate.registry.v1.Progress;
import quorate.registry.v1.WatchRequest.Subscribe.From;

/** Applies the messages of a watch to its items, and holds the last state for the readers on other threads. */
final class Replica<I, S> {
    /** The parts of a revision that is not complete yet. A null item is a deletion. */
    final Map<String, I> staged = new HashMap<>();
    /** Where the watch resumes, on any member. */
    From position;

    volatile QuorateException failure = new QuorateException("UNAVAILABLE", "the watch has no state yet");
    volatile boolean isClosed;

    private final long timeoutMs;
    private final Function<SortedMap<String, I>, S> prepare;
    private final Runnable onClose;
    private final SortedMap<String, I> items = new TreeMap<>();
    private final List<Consumer<S>> listeners = new ArrayList<>();
    /** Completes with the first state or refusal. */
    private final CompletableFuture<Void> settled = new CompletableFuture<>();

    private volatile S state;
    private volatile long confirmedAt = Long.MIN_VALUE;
    private boolean hasChanged;
    // The newest revisions that the current stream has delivered and acknowledged.
    private long received;
    private long acknowledged;

    Replica(Options options, Function<SortedMap<String, I>, S> prepare, Runnable onClose) {
        timeoutMs = options.timeout.toMillis();
        this.prepare = prepare;
        this.onClose = onClose;
    }

    /** Returns the last state, and waits only for the first one. */
    S get() {
        try {
            settled.get(timeoutMs, MILLISECONDS);
            return getNow();
        } catch (TimeoutException | ExecutionException error) {
            return getNow();
        } catch (InterruptedException error) {
            throw QuorateException.interrupted();
        }
    }

    CompletableFuture<S> getAsync() {
        return settled.copy().completeOnTimeout(null, timeoutMs, MILLISECONDS).thenApply(ignored -> getNow());
    }

    private S getNow() {
        if (isClosed || state == null) {
            throw isClosed ? QuorateException.closed() : failure.toFinal();
        }
        return state;
    }

    Optional<Duration> age() {
        long at = confirmedAt;
        return at == Long.MIN_VALUE ? Optional.empty() : Optional.of(Duration.ofMillis(Members.now() - at));
    }

    synchronized void listen(Consumer<S> listener) {
        listeners.add(listener);
        if (state != null) {
            listener.accept(state);
        }
    }

    void close() {
        isClosed = true;
        settled.complete(null);
        onClose.run();
    }

    /** Replaces the items by the staged ones. */
    void reset(long epoch, long revision, Freshness member) {
        items.clear();
        hasChanged = true;
        commit(epoch, revision);
        confirmedAt = Math.max(confirmedAt, member.confirmedAt);
    }

    /** Applies the staged changes. */
    void commit(long epoch, long revision) {
        hasChanged |= !staged.isEmpty();
        staged.forEach((id, item) -> items.compute(id, (same, previous) -> item));
        staged.clear();
        position = From.newBuilder().setEpoch(epoch).setRevision(revision).build();
        received = revision;
    }

    void progress(Progress marker, Freshness member) {
        member.update(marker.hasStalenessMs(), marker.getStalenessMs());
        staged.clear();
        commit(marker.getEpoch(), marker.getRevision());
        confirmedAt = Math.max(confirmedAt, member.confirmedAt);
    }

    /** Publishes the items if they have changed, and then acknowledges a new revision. */
    void flush(LongConsumer acknowledge) {
        if (hasChanged && !isClosed) {
            hasChanged = false;
            publish(prepare.apply(items));
        }
        if (received != acknowledged) {
            acknowledged = received;
            acknowledge.accept(received);
        }
    }

    void fail(QuorateException error) {
        staged.clear();
        received = 0;
        acknowledged = 0;
        failure = error;
        if (!error.isTemporary()) {
            settled.complete(null);
        }
    }

    private synchronized void publish(S next) {
        state = next;
        settled.complete(null);
        for (Consumer<S> listener : List.copyOf(listeners)) {
            try {
                listener.accept(next);
            } catch (RuntimeException | Error error) {
                Members.warn("a listener has failed", error);
            }
        }
    }
}
