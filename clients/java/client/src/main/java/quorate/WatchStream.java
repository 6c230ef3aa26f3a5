package quorate;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import io.grpc.CallOptions;
import io.grpc.ClientCall;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.function.Consumer;

/** Keeps a watch open on one member after the other. A subclass has its protocol, and runs on one thread. */
abstract class WatchStream<Q, R> {
    static final long PROGRESS_INTERVAL_MS = 10_000;
    /** Lets a client reach another member within the 15 seconds for which a drain waits for it. */
    private static final long SILENCE_MAX_MS = 12_000;
    /** An outdated member can still send its last state in this time. */
    private static final long OUTDATED_SILENCE_MAX_MS = 3000;
    /** The number of messages that are applied together while the stream is behind. */
    private static final int QUEUE_LENGTH = 256;

    final Members members;
    final long sessionId = Members.randomId();

    private final MethodDescriptor<Q, R> method;
    private final CountDownLatch closed = new CountDownLatch(1);
    private final Semaphore work = new Semaphore(0);
    private CompletableFuture<Void> running;

    WatchStream(Members members, MethodDescriptor<Q, R> method) {
        this.members = members;
        this.method = method;
    }

    abstract Q greeting();

    abstract void receive(R response, Freshness member);

    /** Publishes the received changes, and then acknowledges them. Returns whether progress markers are due. */
    abstract boolean respond(Consumer<Q> send);

    abstract void fail(QuorateException failure);

    /** Starts the thread if necessary, and lets it respond without a message from the member. */
    final synchronized void wake() {
        if (running == null) {
            running = Members.background("watch", this::follow);
        }
        work.release();
    }

    /** Ends the stream. The result completes after the goodbye. */
    synchronized CompletableFuture<Void> close() {
        closed.countDown();
        work.release();
        return running == null ? CompletableFuture.completedFuture(null) : running;
    }

    final boolean isClosed() {
        return closed.getCount() == 0;
    }

    private void follow() {
        String lastReason = "";
        for (int failures = 0; !isClosed(); failures++) {
            Members.Connection connection = members.current();
            long openedAt = Members.now();
            Freshness member = new Freshness();
            QuorateException failure = run(connection, member);
            if (isClosed()) {
                return;
            }
            members.report(connection, failure);
            fail(failure);
            if (member.isCurrent && Members.now() - openedAt > 1000) {
                failures = 0;
                lastReason = "";
            }
            // The failure of one member is no reason for a warning.
            if (!failure.is(lastReason) && (failures >= 3 || !failure.isTemporary())) {
                lastReason = failure.reason();
                Members.warn("cannot watch, keeping the last state", failure);
            }
            Members.sleep(Members.backoff(failures), closed);
        }
    }

    /** Runs one stream, and returns why it has ended. */
    private QuorateException run(Members.Connection connection, Freshness member) {
        ClientCall<Q, R> call = connection.channel().newCall(method, CallOptions.DEFAULT);
        Inbox inbox = new Inbox();
        call.start(inbox, new Metadata());
        try {
            call.request(QUEUE_LENGTH);
            call.sendMessage(greeting());
            boolean expectsProgress = false;
            long silentAt = 0;
            while (!isClosed()) {
                final boolean hasEnded = inbox.ended.getCount() == 0;
                List<R> responses = new ArrayList<>();
                inbox.responses.drainTo(responses);
                for (R response : responses) {
                    receive(response, member);
                    call.request(1);
                }
                final boolean restartsTimer = !responses.isEmpty() || !expectsProgress;
                expectsProgress = respond(call::sendMessage);
                if (hasEnded) {
                    return inbox.failure;
                } else if (restartsTimer) {
                    silentAt = Members.now() + (member.isCurrent ? SILENCE_MAX_MS : OUTDATED_SILENCE_MAX_MS);
                } else if (Members.now() >= silentAt) {
                    String problem = "the member " + connection.address() + " is silent or outdated";
                    return new QuorateException("UNAVAILABLE", problem);
                }
                work.tryAcquire(silentAt - Members.now(), MILLISECONDS);
                work.drainPermits();
            }
            // After a half-close, no drain waits for this client.
            call.halfClose();
            Members.sleep(1000, inbox.ended);
            return QuorateException.closed();
        } catch (InterruptedException error) {
            return QuorateException.closed();
        } finally {
            call.cancel("the watch has ended", null);
        }
    }

    /** Passes the messages of a stream to the thread. Flow control limits their number. */
    private final class Inbox extends ClientCall.Listener<R> {
        final LinkedBlockingQueue<R> responses = new LinkedBlockingQueue<>();
        final CountDownLatch ended = new CountDownLatch(1);
        volatile QuorateException failure;

        @Override
        public void onMessage(R response) {
            responses.add(response);
            work.release();
        }

        @Override
        public void onClose(Status status, Metadata trailers) {
            failure = QuorateException.of(status, trailers);
            ended.countDown();
            work.release();
        }
    }

    /** What a stream knows about the state of its member. */
    static final class Freshness {
        private static final long STALENESS_MAX_MS = 5000;

        /** When that state was last known to be current. */
        long confirmedAt = Long.MIN_VALUE;

        boolean isCurrent;

        void update(boolean isKnown, long stalenessMs) {
            isCurrent = isKnown && stalenessMs <= STALENESS_MAX_MS;
            if (isKnown) {
                confirmedAt = Members.now() - stalenessMs;
            }
        }
    }
}
