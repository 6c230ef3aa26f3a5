package quorate

import "quorate/registryv1"

// replica applies the messages of a watch to its items, and publishes them in a view. One goroutine uses it.
type replica[Item, State any] struct {
	view    *view[State]
	prepare func(map[string]*Item) State

	items      map[string]*Item
	hasChanged bool
	// staged has the parts of a revision that is not complete yet. A nil item is a deletion.
	staged map[string]*Item
	// position is where the watch resumes, on any member.
	position *registryv1.WatchRequest_Subscribe_From
	// The newest revisions that the current stream has delivered and acknowledged.
	received, acknowledged uint64
}

func (r *replica[Item, State]) stage(id string, item *Item) {
	if r.staged == nil {
		r.staged = map[string]*Item{}
	}
	r.staged[id] = item
}

// reset replaces the items by the staged ones.
func (r *replica[Item, State]) reset(epoch, revision uint64, member *freshness) {
	r.items = map[string]*Item{}
	r.hasChanged = true
	r.commit(epoch, revision)
	r.confirm(member)
}

// commit applies the staged changes.
func (r *replica[Item, State]) commit(epoch, revision uint64) {
	for id, item := range r.staged {
		r.hasChanged = true
		if item == nil {
			delete(r.items, id)
		} else {
			r.items[id] = item
		}
	}
	r.staged = nil
	r.position = &registryv1.WatchRequest_Subscribe_From{Epoch: epoch, Revision: revision}
	r.received = revision
}

func (r *replica[Item, State]) progress(marker *registryv1.Progress, member *freshness) {
	member.update(marker.StalenessMs)
	r.staged = nil
	r.commit(marker.Epoch, marker.Revision)
	r.confirm(member)
}

func (r *replica[Item, State]) confirm(member *freshness) {
	at := member.confirmedAt
	if previous := r.view.confirmedAt.Load(); !at.IsZero() && (previous == nil || at.After(*previous)) {
		r.view.confirmedAt.Store(&at)
	}
}

// flush publishes the items if they have changed. It returns the revision to acknowledge, if there is a new one.
func (r *replica[Item, State]) flush() (uint64, bool) {
	if r.hasChanged {
		r.hasChanged = false
		r.view.publish(r.prepare(r.items))
	}
	isNew := r.received != r.acknowledged
	r.acknowledged = r.received
	return r.received, isNew
}

func (r *replica[Item, State]) fail(failure *Error) {
	r.staged = nil
	r.received = 0
	r.acknowledged = 0
	r.view.failure.Store(failure)
	if !failure.isTemporary() {
		r.view.settle()
	}
}
