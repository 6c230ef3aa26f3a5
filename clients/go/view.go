package quorate

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// view holds the last state of a watch for its readers.
type view[State any] struct {
	timeout time.Duration
	// ctx ends when the watch or its client is closed.
	ctx    context.Context
	cancel context.CancelFunc

	state       atomic.Pointer[State]
	confirmedAt atomic.Pointer[time.Time]
	failure     atomic.Pointer[Error]
	// settled ends with the first state or refusal, or with ctx.
	settled context.Context
	settle  context.CancelFunc

	// mu is held while listeners run, so that each sees the states in order.
	mu        sync.Mutex
	listeners []func(State)
}

func newView[State any](client *Client) *view[State] {
	v := &view[State]{timeout: client.options.Timeout}
	v.ctx, v.cancel = context.WithCancel(client.ctx)
	v.settled, v.settle = context.WithCancel(v.ctx)
	return v
}

// Age returns the time since the cluster last confirmed the state, which it does every 10 seconds.
// It reports false if the cluster has never done so.
func (v *view[State]) Age() (time.Duration, bool) {
	if confirmedAt := v.confirmedAt.Load(); confirmedAt != nil {
		return time.Since(*confirmedAt), true
	}
	return 0, false
}

// Close ends the watch.
func (v *view[State]) Close() {
	v.cancel()
}

// get returns the last state, and waits only for the first one.
func (v *view[State]) get(ctx context.Context) (none State, _ error) {
	if v.state.Load() == nil {
		select {
		case <-v.settled.Done():
		case <-time.After(v.timeout):
		case <-ctx.Done():
			return none, ctx.Err()
		}
	}
	if v.ctx.Err() != nil {
		return none, ErrClosed
	}
	if state := v.state.Load(); state != nil {
		return *state, nil
	}
	if failure := v.failure.Load(); failure != nil {
		return none, failure.final()
	}
	return none, ErrUnavailable
}

func (v *view[State]) listen(listener func(State)) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.listeners = append(v.listeners, listener)
	if state := v.state.Load(); state != nil {
		listener(*state)
	}
}

func (v *view[State]) publish(state State) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.state.Store(&state)
	v.settle()
	for _, listener := range v.listeners {
		listener(state)
	}
}
