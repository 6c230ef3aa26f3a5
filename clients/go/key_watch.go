package quorate

import (
	"cmp"
	"context"
	"maps"

	"google.golang.org/grpc"

	"quorate/registryv1"
)

// KeyWatch holds the keys with a prefix. It keeps its last state while the cluster is down.
type KeyWatch struct{ *view[map[string]*Entry] }

// WatchKeys starts to watch the keys with a prefix that the token may read.
func (c *Client) WatchKeys(prefix string) *KeyWatch {
	w := &keyWatcher{client: c, prefix: prefix, sessionID: randomID()}
	w.view = newView[map[string]*Entry](c)
	w.prepare = maps.Clone
	if failure := checkEncoding(w.greeting()); failure != nil {
		w.fail(failure)
	} else {
		c.start(func() { follow(w.view.ctx, c, w, nil) })
	}
	return &KeyWatch{w.view}
}

// Entries returns the keys from memory, with all of a transaction or nothing of it. Before the first state, it waits
// for at most the timeout of the client. Do not change the map.
func (w *KeyWatch) Entries(ctx context.Context) (map[string]*Entry, error) {
	return w.get(ctx)
}

// OnChange calls a function with the current keys, and after changes. A write with --wait waits until it has returned.
func (w *KeyWatch) OnChange(listener func(map[string]*Entry)) {
	w.listen(listener)
}

// keyWatcher carries one watch of keys on a stream of its own.
type keyWatcher struct {
	replica[Entry, map[string]*Entry]
	client    *Client
	prefix    string
	sessionID uint64
}

func (w *keyWatcher) open(
	ctx context.Context, conn *connection,
) (grpc.BidiStreamingClient[registryv1.WatchKeysRequest, registryv1.WatchKeysResponse], error) {
	return registryv1.NewKeysClient(conn).WatchKeys(ctx)
}

func (w *keyWatcher) greeting() *registryv1.WatchKeysRequest {
	return &registryv1.WatchKeysRequest{Request: &registryv1.WatchKeysRequest_Start_{
		Start: &registryv1.WatchKeysRequest_Start{
			Namespace:          w.client.options.Namespace,
			Prefix:             &w.prefix,
			From:               w.position,
			ClientId:           cmp.Or(w.client.options.ClientID, hostName()),
			SessionId:          w.sessionID,
			ProgressIntervalMs: progressIntervalMs,
		},
	}}
}

func (w *keyWatcher) receive(response *registryv1.WatchKeysResponse, member *freshness) {
	switch update := response.Update.(type) {
	case *registryv1.WatchKeysResponse_Opened:
		member.update(update.Opened.Header.StalenessMs)
	case *registryv1.WatchKeysResponse_Progress:
		w.progress(update.Progress, member)
	case *registryv1.WatchKeysResponse_Reset_:
		if w.stagePart(update.Reset_) {
			w.reset(update.Reset_.Epoch, update.Reset_.Revision, member)
		}
	case *registryv1.WatchKeysResponse_Batch:
		if w.stagePart(update.Batch) {
			w.commit(update.Batch.Epoch, update.Batch.Revision)
		}
	}
}

// stagePart reports whether the part is the last of its revision.
func (w *keyWatcher) stagePart(part *registryv1.WatchKeysResponse_Part) bool {
	if part.Part == 0 {
		w.staged = nil
	}
	for _, entry := range part.Entries {
		if entry.Deleted {
			w.stage(entry.Key, nil)
		} else {
			w.stage(entry.Key, entry)
		}
	}
	return !part.More
}

func (w *keyWatcher) respond(send func(*registryv1.WatchKeysRequest)) bool {
	if revision, ok := w.flush(); ok {
		send(&registryv1.WatchKeysRequest{Request: &registryv1.WatchKeysRequest_Acknowledge{Acknowledge: revision}})
	}
	return true
}
