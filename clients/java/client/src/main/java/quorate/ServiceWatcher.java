package quorate;

import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Consumer;
import quorate.registry.v1.Batch;
import quorate.registry.v1.Event;
import quorate.registry.v1.Instance;
import quorate.registry.v1.Reset;
import quorate.registry.v1.ResponseHeader;
import quorate.registry.v1.WatchRequest;
import quorate.registry.v1.WatchResponse;
import quorate.registry.v1.WatchesGrpc;

/** Carries the watches of all services on one stream. */
final class ServiceWatcher extends WatchStream<WatchRequest, WatchResponse> {
    private final Map<Long, Subscription> subscriptions = new ConcurrentHashMap<>();
    private final AtomicLong lastId = new AtomicLong();

    private final class Subscription {
        final WatchRequest.Subscribe.Builder request = WatchRequest.Subscribe.newBuilder();
        final Replica<Instance, InstanceList> replica = new Replica<>(
                members.options,
                instances -> new InstanceList(List.copyOf(instances.values()), members.options),
                ServiceWatcher.this::wake);
        /** Whether the current stream has the subscription. After a refusal, retryAt delays the next one. */
        boolean isOpen;

        long retryAt = Long.MIN_VALUE;
    }

    ServiceWatcher(Members members) {
        super(members, WatchesGrpc.getWatchMethod());
    }

    /** Starts a watch. Only the thread of the stream calls the listener. */
    Replica<Instance, InstanceList> add(String service, Filter filter, Consumer<InstanceList> listener) {
        Subscription subscription = new Subscription();
        subscription
                .request
                .setSubscriptionId(lastId.incrementAndGet())
                .setNamespace(Options.firstOf(filter.namespace, members.options.namespace))
                .setService(service)
                .setFilter(filter.conditions);
        subscription.replica.listen(listener);
        subscriptions.put(subscription.request.getSubscriptionId(), subscription);
        if (isClosed()) {
            subscription.replica.close();
        }
        wake();
        return subscription.replica;
    }

    @Override
    CompletableFuture<Void> close() {
        CompletableFuture<Void> goodbye = super.close();
        subscriptions.values().forEach(subscription -> subscription.replica.close());
        return goodbye;
    }

    @Override
    WatchRequest greeting() {
        WatchRequest.Open.Builder open = WatchRequest.Open.newBuilder()
                .setClientId(Options.firstOf(members.options.clientId, members.hostName))
                .setSessionId(sessionId)
                .setProgressIntervalMs(PROGRESS_INTERVAL_MS);
        return WatchRequest.newBuilder().setOpen(open).build();
    }

    @Override
    void receive(WatchResponse response, Freshness member) {
        Subscription subscription = subscriptions.get(response.getSubscriptionId());
        if (response.hasOpened()) {
            ResponseHeader header = response.getOpened().getHeader();
            member.update(header.hasStalenessMs(), header.getStalenessMs());
        } else if (subscription != null) {
            apply(subscription, response, member);
        }
    }

    private void apply(Subscription subscription, WatchResponse response, Freshness member) {
        Replica<Instance, InstanceList> replica = subscription.replica;
        if (response.hasReset()) {
            Reset reset = response.getReset();
            reset.getInstancesList().forEach(instance -> replica.staged.put(instance.getId(), instance));
            if (!reset.getMore()) {
                replica.reset(reset.getEpoch(), reset.getRevision(), member);
            }
        } else if (response.hasBatch()) {
            Batch batch = response.getBatch();
            for (Event event : batch.getEventsList()) {
                if (event.hasPut()) {
                    replica.staged.put(event.getPut().getId(), event.getPut());
                } else if (event.hasDeleted()) {
                    replica.staged.put(event.getDeleted().getId(), null);
                }
            }
            if (!batch.getMore()) {
                replica.commit(batch.getEpoch(), batch.getRevision());
            }
        } else if (response.hasProgress()) {
            replica.progress(response.getProgress(), member);
        } else if (response.hasEnded()) {
            WatchResponse.Ended ended = response.getEnded();
            QuorateException failure = new QuorateException(ended.getReason(), ended.getMessage());
            if (!replica.failure.is(failure.reason())) {
                Members.warn("cannot watch " + subscription.request.getService() + ", trying again", failure);
            }
            replica.fail(failure);
            subscription.isOpen = false;
            subscription.retryAt = Members.now() + Members.PAUSE_MAX_MS;
        }
    }

    @Override
    boolean respond(Consumer<WatchRequest> send) {
        subscriptions.forEach((id, subscription) -> respond(id, subscription, request -> send.accept(request.build())));
        return subscriptions.values().stream().anyMatch(subscription -> subscription.isOpen);
    }

    private void respond(long id, Subscription subscription, Consumer<WatchRequest.Builder> send) {
        if (subscription.replica.isClosed) {
            subscriptions.remove(id);
            if (subscription.isOpen) {
                send.accept(WatchRequest.newBuilder()
                        .setUnsubscribe(WatchRequest.Unsubscribe.newBuilder().setSubscriptionId(id)));
            }
            return;
        }
        subscription.replica.flush(revision -> send.accept(WatchRequest.newBuilder()
                .setAcknowledge(WatchRequest.Acknowledge.newBuilder()
                        .setSubscriptionId(id)
                        .setRevision(revision))));
        if (!subscription.isOpen && Members.now() >= subscription.retryAt) {
            subscription.isOpen = true;
            if (subscription.replica.position != null) {
                subscription.request.setFrom(subscription.replica.position);
            }
            send.accept(WatchRequest.newBuilder().setSubscribe(subscription.request));
        }
    }

    @Override
    void fail(QuorateException failure) {
        for (Subscription subscription : subscriptions.values()) {
            subscription.replica.fail(failure);
            subscription.isOpen = false;
        }
    }
}
