package quorate

import (
	"context"
	"errors"
	"slices"
	"time"

	"quorate/registryv1"
)

// Entry is a version of a key, with its Value and Revision.
type Entry = registryv1.KeyEntry

// Condition restricts a write.
type Condition struct{ revision *uint64 }

// Always is the condition that always holds.
var Always Condition

// IfRevision requires that the key has this revision. 0 requires that it does not exist.
func IfRevision(revision uint64) Condition {
	return Condition{&revision}
}

// Get returns a key, with all writes that have completed before. It fails with [ErrNotFound] if there is none.
func (c *Client) Get(ctx context.Context, key string) (*Entry, error) {
	var response registryv1.GetKeyResponse
	request := &registryv1.GetKeyRequest{Namespace: c.options.Namespace, Key: key}
	err := c.members.call(ctx, registryv1.Keys_GetKey_FullMethodName, request, &response)
	return response.Entry, err
}

// Put creates or replaces a key, and returns its revision. It takes effect once, even if a member fails.
// It fails with [ErrConditionFailed] if the condition does not hold. A client sends one write at a time.
func (c *Client) Put(ctx context.Context, key string, value []byte, condition Condition) (uint64, error) {
	return c.write(ctx, registryv1.Keys_PutKey_FullMethodName, func(requestKey *registryv1.RequestKey) any {
		return &registryv1.PutKeyRequest{
			Namespace: c.options.Namespace, Key: key, Value: value, IfRevision: condition.revision, RequestKey: requestKey,
		}
	})
}

// Delete deletes a key, which need not exist, in the way of [Client.Put].
func (c *Client) Delete(ctx context.Context, key string, condition Condition) error {
	_, err := c.write(ctx, registryv1.Keys_DeleteKey_FullMethodName, func(requestKey *registryv1.RequestKey) any {
		return &registryv1.DeleteKeyRequest{
			Namespace: c.options.Namespace, Key: key, IfRevision: condition.revision, RequestKey: requestKey,
		}
	})
	return err
}

// writeLeaseReuse is the time for which writes share a lease. It is never renewed, and lapses afterwards.
const writeLeaseReuse = time.Minute

// writeLease provides the request keys by which members recognize a repeated write. One write at a time holds it.
type writeLease struct {
	id, sequence uint64
	usableUntil  time.Time
}

func (c *Client) write(ctx context.Context, method string, request func(*registryv1.RequestKey) any) (uint64, error) {
	var lease writeLease
	select {
	case lease = <-c.writeLease:
		defer func() { c.writeLease <- lease }()
	case <-time.After(c.options.Timeout):
		return 0, ErrUnavailable
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	for {
		isNew := time.Now().After(lease.usableUntil)
		if isNew {
			usableUntil := time.Now().Add(writeLeaseReuse)
			ttl := writeLeaseReuse + c.options.Timeout
			grant := &registryv1.GrantStrictLeaseRequest{Incarnation: randomID(), TtlMs: uint64(ttl.Milliseconds())}
			var granted registryv1.GrantLeaseResponse
			if err := c.members.call(ctx, registryv1.Locks_GrantStrictLease_FullMethodName, grant, &granted); err != nil {
				return 0, err
			}
			lease = writeLease{id: granted.LeaseId, usableUntil: usableUntil}
		}
		lease.sequence++
		key := &registryv1.RequestKey{LeaseId: lease.id, Sequence: lease.sequence, AckedBelow: lease.sequence}
		var response registryv1.WriteKeysResponse
		err := c.members.call(ctx, method, request(key), &response)
		if errors.Is(err, ErrUnavailable) {
			return 0, ErrOutcomeUnknown
		}
		if isNew || !slices.Contains([]string{"LEASE_NOT_FOUND", "KEY_REUSED", "SEQUENCE_TOO_OLD"}, reasonOf(err)) {
			return response.Revision, err
		}
		// The lease belongs to the cluster before a restore.
		lease = writeLease{}
	}
}
