package quorate;

import java.time.Duration;
import java.util.Collections;
import java.util.Optional;
import java.util.SortedMap;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import quorate.registry.v1.KeyEntry;
import quorate.registry.v1.KeysGrpc;
import quorate.registry.v1.ResponseHeader;
import quorate.registry.v1.WatchKeysRequest;
import quorate.registry.v1.WatchKeysResponse;

/** Holds the keys with a prefix. It keeps its last state while the cluster is down. */
public final class KeyWatch implements AutoCloseable {
    private final Replica<KeyEntry, SortedMap<String, KeyEntry>> replica;
    private final Stream stream;
    private final Consumer<KeyWatch> onClose;

    KeyWatch(Members members, String prefix, Consumer<KeyWatch> onClose) {
        this.onClose = onClose;
        stream = new Stream(members, prefix);
        replica = new Replica<>(
                members.options, entries -> Collections.unmodifiableSortedMap(new TreeMap<>(entries)), () -> {});
        stream.wake();
    }

    /**
     * Returns the keys from memory, with all of a transaction or nothing of it. Before the first state, it waits for at
     * most the timeout of the client.
     */
    public SortedMap<String, KeyEntry> entries() {
        return replica.get();
    }

    /** Returns the time since the cluster last confirmed the keys, which it does every 10 seconds, if it ever has. */
    public Optional<Duration> age() {
        return replica.age();
    }

    /** Calls a function with the current keys, and after changes. A write with --wait waits until it has returned. */
    public void onChange(Consumer<SortedMap<String, KeyEntry>> listener) {
        replica.listen(listener);
    }

    /** Ends the watch. */
    @Override
    public void close() {
        end();
    }

    CompletableFuture<Void> end() {
        replica.close();
        return stream.close().thenRun(() -> onClose.accept(this));
    }

    private final class Stream extends WatchStream<WatchKeysRequest, WatchKeysResponse> {
        private final WatchKeysRequest.Start.Builder start;

        Stream(Members members, String prefix) {
            super(members, KeysGrpc.getWatchKeysMethod());
            start = WatchKeysRequest.Start.newBuilder()
                    .setNamespace(members.options.namespace)
                    .setPrefix(prefix)
                    .setClientId(Options.firstOf(members.options.clientId, members.hostName))
                    .setSessionId(sessionId)
                    .setProgressIntervalMs(PROGRESS_INTERVAL_MS);
        }

        @Override
        WatchKeysRequest greeting() {
            if (replica.position != null) {
                start.setFrom(replica.position);
            }
            return WatchKeysRequest.newBuilder().setStart(start).build();
        }

        @Override
        void receive(WatchKeysResponse response, Freshness member) {
            if (response.hasOpened()) {
                ResponseHeader header = response.getOpened().getHeader();
                member.update(header.hasStalenessMs(), header.getStalenessMs());
            } else if (response.hasProgress()) {
                replica.progress(response.getProgress(), member);
            } else if (response.hasReset() && stage(response.getReset())) {
                replica.reset(
                        response.getReset().getEpoch(), response.getReset().getRevision(), member);
            } else if (response.hasBatch() && stage(response.getBatch())) {
                replica.commit(
                        response.getBatch().getEpoch(), response.getBatch().getRevision());
            }
        }

        /** Returns whether the part is the last of its revision. */
        private boolean stage(WatchKeysResponse.Part part) {
            if (part.getPart() == 0) {
                replica.staged.clear();
            }
            part.getEntriesList()
                    .forEach(entry -> replica.staged.put(entry.getKey(), entry.getDeleted() ? null : entry));
            return !part.getMore();
        }

        @Override
        boolean respond(Consumer<WatchKeysRequest> send) {
            replica.flush(revision -> send.accept(
                    WatchKeysRequest.newBuilder().setAcknowledge(revision).build()));
            return true;
        }

        @Override
        void fail(QuorateException failure) {
            replica.fail(failure);
        }
    }
}
