package quorate;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import com.google.protobuf.ByteString;
import io.grpc.MethodDescriptor;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Function;
import quorate.registry.v1.DeleteKeyRequest;
import quorate.registry.v1.GetKeyRequest;
import quorate.registry.v1.GrantStrictLeaseRequest;
import quorate.registry.v1.KeyEntry;
import quorate.registry.v1.KeysGrpc;
import quorate.registry.v1.LocksGrpc;
import quorate.registry.v1.PutKeyRequest;
import quorate.registry.v1.RequestKey;
import quorate.registry.v1.WriteKeysResponse;

/**
 * The keys in the namespace of a client. A write takes effect once, even if a member fails, and a client sends one at
 * a time. With a condition, it needs the key to have that revision, or with 0 not to exist. Otherwise, it fails with
 * the reason STALE_GENERATION.
 */
public final class Keys {
    /** The condition of a write that has none. */
    public static final long ALWAYS = -1;
    /** The time for which writes share a lease. It is never renewed, and lapses afterwards. */
    private static final long LEASE_REUSE_MS = 60_000;

    private final Members members;
    private final String namespace;
    private final Set<KeyWatch> watches = ConcurrentHashMap.newKeySet();
    private final ReentrantLock writing = new ReentrantLock(true);
    /** Members recognize a repeated write by this. */
    private final RequestKey.Builder requestKey = RequestKey.newBuilder();

    private long leaseUsableUntil = Long.MIN_VALUE;

    Keys(Members members) {
        this.members = members;
        namespace = members.options.namespace;
    }

    /** Returns a key, with all writes that have completed before. */
    public Optional<KeyEntry> get(String key) {
        GetKeyRequest.Builder request =
                GetKeyRequest.newBuilder().setNamespace(namespace).setKey(key);
        try {
            return Optional.of(
                    members.call(KeysGrpc.getGetKeyMethod(), request.build()).getEntry());
        } catch (QuorateException error) {
            if (error.is("NOT_FOUND")) {
                return Optional.empty();
            }
            throw error;
        }
    }

    /** Creates or replaces a key, and returns its revision. */
    public long put(String key, byte[] value, long ifRevision) {
        PutKeyRequest.Builder put =
                PutKeyRequest.newBuilder().setNamespace(namespace).setKey(key).setValue(ByteString.copyFrom(value));
        if (ifRevision != ALWAYS) {
            put.setIfRevision(ifRevision);
        }
        return write(KeysGrpc.getPutKeyMethod(), id -> put.setRequestKey(id).build());
    }

    /** Deletes a key, which need not exist. */
    public void delete(String key, long ifRevision) {
        DeleteKeyRequest.Builder delete =
                DeleteKeyRequest.newBuilder().setNamespace(namespace).setKey(key);
        if (ifRevision != ALWAYS) {
            delete.setIfRevision(ifRevision);
        }
        write(KeysGrpc.getDeleteKeyMethod(), id -> delete.setRequestKey(id).build());
    }

    /** Starts to watch the keys with a prefix that the token may read. */
    public KeyWatch watch(String prefix) {
        KeyWatch watch = new KeyWatch(members, prefix, watches::remove);
        watches.add(watch);
        return watch;
    }

    CompletableFuture<Void> close() {
        return CompletableFuture.allOf(watches.stream().map(KeyWatch::end).toArray(CompletableFuture<?>[]::new));
    }

    private <Q> long write(MethodDescriptor<Q, WriteKeysResponse> method, Function<RequestKey, Q> request) {
        try {
            if (!writing.tryLock(members.options.timeout.toMillis(), MILLISECONDS)) {
                throw QuorateException.unavailable("earlier writes are still waiting");
            }
        } catch (InterruptedException error) {
            throw QuorateException.interrupted();
        }
        try {
            return writeNow(method, request);
        } finally {
            writing.unlock();
        }
    }

    private <Q> long writeNow(MethodDescriptor<Q, WriteKeysResponse> method, Function<RequestKey, Q> request) {
        long startedAt = Members.now();
        boolean isNew = startedAt > leaseUsableUntil;
        if (isNew) {
            GrantStrictLeaseRequest.Builder grant = GrantStrictLeaseRequest.newBuilder()
                    .setIncarnation(Members.randomId())
                    .setTtlMs(LEASE_REUSE_MS + members.options.timeout.toMillis());
            long lease = members.call(LocksGrpc.getGrantStrictLeaseMethod(), grant.build())
                    .getLeaseId();
            requestKey.clear().setLeaseId(lease);
            leaseUsableUntil = startedAt + LEASE_REUSE_MS;
        }
        long sequence = requestKey.getSequence() + 1;
        requestKey.setSequence(sequence).setAckedBelow(sequence);
        try {
            return members.call(method, request.apply(requestKey.build())).getRevision();
        } catch (QuorateException error) {
            if (error.is("UNAVAILABLE")) {
                throw new QuorateException("OUTCOME_UNKNOWN", "the write may have taken effect");
            }
            if (isNew
                    || !Set.of("LEASE_NOT_FOUND", "KEY_REUSED", "SEQUENCE_TOO_OLD")
                            .contains(error.reason())) {
                throw error;
            }
            // The lease belongs to the cluster before a restore.
            leaseUsableUntil = Long.MIN_VALUE;
            return writeNow(method, request);
        }
    }
}
