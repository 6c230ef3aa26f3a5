package quorate

import (
	"cmp"
	"context"
	"sync"
	"time"

	"google.golang.org/grpc"

	"quorate/registryv1"
)

// serviceWatcher carries the watches of all services on one stream.
type serviceWatcher struct {
	client    *Client
	sessionID uint64
	wake      chan struct{}

	mu     sync.Mutex
	lastID uint64
	// subscriptions maps an id to its *subscription, which only the goroutine of the stream changes.
	subscriptions sync.Map
}

// subscription is the state of one watched service.
type subscription struct {
	replica[registryv1.Instance, *instanceList]
	service string
	filter  Filter
	// isOpen is set while the current stream has the subscription. After a refusal, retryAt delays the next one.
	isOpen  bool
	retryAt time.Time
}

func (w *serviceWatcher) add(s *subscription) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lastID++
	w.subscriptions.Store(w.lastID, s)
	context.AfterFunc(s.view.ctx, w.notify)
	w.notify()
	if w.lastID == 1 {
		w.client.start(func() { follow(w.client.ctx, w.client, w, w.wake) })
	}
}

func (w *serviceWatcher) notify() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

func (w *serviceWatcher) open(
	ctx context.Context, conn *connection,
) (grpc.BidiStreamingClient[registryv1.WatchRequest, registryv1.WatchResponse], error) {
	return registryv1.NewWatchesClient(conn).Watch(ctx)
}

func (w *serviceWatcher) greeting() *registryv1.WatchRequest {
	return &registryv1.WatchRequest{Request: &registryv1.WatchRequest_Open_{Open: &registryv1.WatchRequest_Open{
		ClientId:           cmp.Or(w.client.options.ClientID, hostName()),
		SessionId:          w.sessionID,
		ProgressIntervalMs: progressIntervalMs,
	}}}
}

func (w *serviceWatcher) receive(response *registryv1.WatchResponse, member *freshness) {
	if header := response.GetOpened().GetHeader(); header != nil {
		member.update(header.StalenessMs)
	}
	found, ok := w.subscriptions.Load(response.SubscriptionId)
	if !ok {
		return
	}
	s := found.(*subscription)
	switch told := response.Told.(type) {
	case *registryv1.WatchResponse_Reset_:
		for _, instance := range told.Reset_.Instances {
			s.stage(instance.Id, instance)
		}
		if !told.Reset_.More {
			s.reset(told.Reset_.Epoch, told.Reset_.Revision, member)
		}
	case *registryv1.WatchResponse_Batch:
		for _, event := range told.Batch.Events {
			if id := cmp.Or(event.GetPut().GetId(), event.GetDeleted().GetId()); id != "" {
				s.stage(id, event.GetPut())
			}
		}
		if !told.Batch.More {
			s.commit(told.Batch.Epoch, told.Batch.Revision)
		}
	case *registryv1.WatchResponse_Progress:
		s.progress(told.Progress, member)
	case *registryv1.WatchResponse_Ended_:
		failure := &Error{told.Ended.Reason, told.Ended.Message}
		if previous := s.view.failure.Load(); previous == nil || !previous.Is(failure) {
			w.client.options.Logger.Warn("quorate: cannot watch, trying again", "service", s.service, "error", failure)
		}
		s.fail(failure)
		s.isOpen = false
		s.retryAt = time.Now().Add(pauseMax)
	}
}

func (w *serviceWatcher) respond(send func(*registryv1.WatchRequest)) (expectsProgress bool) {
	for key, value := range w.subscriptions.Range {
		id := key.(uint64)
		s := value.(*subscription)
		if s.view.ctx.Err() != nil {
			w.subscriptions.Delete(id)
			if s.isOpen {
				unsubscribe := &registryv1.WatchRequest_Unsubscribe{SubscriptionId: id}
				send(&registryv1.WatchRequest{Request: &registryv1.WatchRequest_Unsubscribe_{Unsubscribe: unsubscribe}})
			}
			continue
		}
		if revision, ok := s.flush(); ok {
			acknowledge := &registryv1.WatchRequest_Acknowledge{SubscriptionId: id, Revision: revision}
			send(&registryv1.WatchRequest{Request: &registryv1.WatchRequest_Acknowledge_{Acknowledge: acknowledge}})
		}
		if !s.isOpen && time.Now().After(s.retryAt) {
			s.isOpen = true
			send(&registryv1.WatchRequest{Request: &registryv1.WatchRequest_Subscribe_{Subscribe: s.request(id)}})
		}
		expectsProgress = expectsProgress || s.isOpen
	}
	return expectsProgress
}

func (w *serviceWatcher) fail(failure *Error) {
	for id, value := range w.subscriptions.Range {
		s := value.(*subscription)
		s.fail(failure)
		s.isOpen = false
		if s.view.ctx.Err() != nil {
			w.subscriptions.Delete(id)
		}
	}
}

func (s *subscription) request(id uint64) *registryv1.WatchRequest_Subscribe {
	return &registryv1.WatchRequest_Subscribe{
		SubscriptionId: id,
		Namespace:      s.filter.Namespace,
		Scope:          &registryv1.WatchRequest_Subscribe_Service{Service: s.service},
		Filter: &registryv1.WatchFilter{
			Version: s.filter.Version, Zone: s.filter.Zone, Tags: s.filter.Tags, Selectors: s.filter.Selectors,
		},
		From: s.position,
	}
}
