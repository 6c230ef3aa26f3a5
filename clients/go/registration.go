package quorate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"quorate/registryv1"
)

// Spec describes an instance. Only Service and Port are required.
type Spec struct {
	Service string
	// Address is where callers reach the instance. The default is the address from which this host reaches the members.
	Address string
	Port    int
	// Protocol names the protocol of the port, such as "grpc" or "http".
	Protocol string
	// ID is unique within the service. The default is ADDRESS-PORT, which replaces any instance with that id.
	ID string
	// Owner stays the same after a restart. Another owner cannot take the id. The default is the host name.
	Owner        string
	Version      string
	Region, Zone string
	// Weight is the share of the traffic, 0 to 65,535. The default is 100.
	Weight   *uint32
	Tags     []string
	Metadata map[string]string
	// Checks are health checks that the members run.
	Checks []*registryv1.Check
	// TTL is the time after which the instance disappears if its process dies. The default is 15 seconds.
	TTL time.Duration
	// DrainTimeout limits the wait for the callers. The default of 20 seconds outlasts a caller that has crashed.
	DrainTimeout time.Duration
	// Background lets Register succeed while no member responds. The client then registers as soon as one does.
	Background bool
}

// Registration keeps an instance registered. It renews the lease, and registers again if the lease has expired.
type Registration struct {
	client *Client
	close  func() error

	// mu is held during a registration, so that none follows a drain.
	mu         sync.Mutex
	request    *registryv1.RegisterRequest
	generation uint64
	isClosing  bool

	// Only the goroutine that renews uses the lease. It is 0 while the instance has to be registered.
	lease, epoch uint64
}

// Register registers an instance until the registration or the client is closed. ctx limits only this call.
func (c *Client) Register(ctx context.Context, spec Spec) (*Registration, error) {
	ttl := cmp.Or(spec.TTL, 15*time.Second)
	drainTimeout := cmp.Or(spec.DrainTimeout, 20*time.Second)
	switch {
	case spec.Port < 1 || spec.Port > 65535:
		return nil, invalid("port: give a number from 1 to 65535")
	case ttl < 2*time.Second:
		return nil, invalid("TTL: give at least 2 seconds")
	case drainTimeout < time.Millisecond || drainTimeout > 10*time.Minute:
		return nil, invalid("drain timeout: give 1 millisecond to 10 minutes")
	}
	r := &Registration{client: c, request: &registryv1.RegisterRequest{
		Namespace:   c.options.Namespace,
		Service:     spec.Service,
		Id:          spec.ID,
		Version:     spec.Version,
		Endpoints:   []*registryv1.Endpoint{{Address: spec.Address, Port: uint32(spec.Port), Protocol: spec.Protocol}},
		Weight:      spec.Weight,
		Region:      spec.Region,
		Zone:        spec.Zone,
		Metadata:    maps.Clone(spec.Metadata),
		Tags:        slices.Clone(spec.Tags),
		Owner:       cmp.Or(spec.Owner, hostName()),
		Incarnation: randomID(),
		Takeover:    spec.ID == "",
		TtlMs:       uint64(ttl.Milliseconds()),
		Checks:      spec.Checks,
	}}
	pause := ttl / 3
	if err := r.register(ctx); spec.Background && errors.Is(err, ErrUnavailable) {
		pause = 0
	} else if err != nil {
		return nil, err
	}
	renewing, stop := context.WithCancel(c.ctx)
	r.close = sync.OnceValue(func() error {
		defer c.registrations.Delete(r)
		defer stop()
		err := r.drainAndDeregister(drainTimeout)
		if err != nil {
			c.options.Logger.Warn("quorate: the instance has not left in order", "service", spec.Service, "error", err)
		}
		return err
	})
	c.registrations.Store(r, nil)
	c.start(func() { r.keep(renewing, ttl, pause) })
	return r, nil
}

// Close drains the instance, waits until its callers have acknowledged that, and deregisters it. Stop the server
// afterwards, and let it complete its running calls. Close also logs its error. If the cluster does not respond, the
// instance disappears when its lease lapses.
func (r *Registration) Close() error {
	return r.close()
}

func (r *Registration) drainAndDeregister(timeout time.Duration) error {
	r.mu.Lock()
	r.isClosing = true
	r.mu.Unlock()
	if r.generation == 0 {
		return nil
	}
	ctx := context.Background()
	members := r.client.members
	const method = registryv1.Registry_SetAvailability_FullMethodName
	drain := &registryv1.SetAvailabilityRequest{
		Namespace: r.request.Namespace, Service: r.request.Service, Id: r.request.Id, Generation: &r.generation,
		Availability: registryv1.Availability_AVAILABILITY_DRAINING,
	}
	var drained registryv1.SetAvailabilityResponse
	// The wait is a second request, because the first one has to leave a silent member quickly.
	err := members.call(ctx, method, drain, &drained)
	if err == nil {
		drain.Propagate = &registryv1.Propagate{TimeoutMs: uint64(timeout.Milliseconds())}
		waitErr := members.callWithin(ctx, timeout+time.Second, timeout+time.Second, method, drain, &drained)
		err = cmp.Or(waitErr, members.call(ctx, registryv1.Registry_Deregister_FullMethodName, &registryv1.DeregisterRequest{
			Namespace: drain.Namespace, Service: drain.Service, Id: drain.Id, Generation: drain.Generation,
		}, &registryv1.DeregisterResponse{}))
	}
	// The instance has expired, or belongs to a later process.
	if errors.Is(err, ErrNotFound) || errors.Is(err, ErrConditionFailed) {
		return nil
	}
	if laggards := drained.Propagation.GetLaggards(); len(laggards) > 0 {
		first := laggards[0]
		return &Error{ErrNotPropagated.Reason, fmt.Sprintf("%d clients or members may still use the instance, such as %s: %s",
			len(laggards), cmp.Or(first.Session.GetAddress(), fmt.Sprint("member ", first.MemberId)), first.Problem)}
	}
	return err
}

func (r *Registration) keep(ctx context.Context, ttl, pause time.Duration) {
	lastReason := ""
	for sleep(ctx, pause) {
		err := r.renew(ctx, ttl)
		if ctx.Err() != nil {
			return
		}
		pause = ttl / 3
		if err != nil {
			pause = min(ttl/6, pauseMax)
		}
		if err != nil && reasonOf(err) != lastReason {
			r.client.options.Logger.Warn("quorate: cannot stay registered, trying again", "service", r.request.Service, "error", err)
		}
		lastReason = reasonOf(err)
	}
}

func (r *Registration) renew(ctx context.Context, ttl time.Duration) error {
	if r.lease != 0 {
		timeout := r.client.options.Timeout
		var response registryv1.RenewResponse
		err := r.client.members.callWithin(ctx, timeout, min(ttl/6, timeout/4), registryv1.Leases_Renew_FullMethodName,
			&registryv1.RenewRequest{LeaseIds: []uint64{r.lease}}, &response)
		isUnknown := func(renewed *registryv1.Renewed) bool {
			return renewed.State == registryv1.RenewalState_RENEWAL_STATE_UNKNOWN
		}
		// In a new cluster, the id of the lease may be that of another program.
		if err != nil || response.Header.GetEpoch() == r.epoch && !slices.ContainsFunc(response.Renewed, isUnknown) {
			return err
		}
		r.lease = 0
	}
	return r.register(ctx)
}

func (r *Registration) register(ctx context.Context) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isClosing {
		return nil
	}
	members := r.client.members
	endpoint := r.request.Endpoints[0]
	if endpoint.Address == "" {
		address, err := members.localAddress(ctx)
		if err != nil {
			return err
		}
		endpoint.Address = address
	}
	r.request.Id = cmp.Or(r.request.Id, fmt.Sprintf("%s-%d", endpoint.Address, endpoint.Port))
	if r.generation != 0 {
		if err := r.checkSuccessor(ctx); err != nil {
			return err
		}
	}
	var response registryv1.RegisterResponse
	if err := members.call(ctx, registryv1.Registry_Register_FullMethodName, r.request, &response); err != nil {
		return err
	}
	r.generation = response.Generation
	r.lease = response.LeaseId
	r.epoch = response.Header.GetEpoch()
	return nil
}

// checkSuccessor fails while a later process has the id, so that two processes do not replace each other in turn.
func (r *Registration) checkSuccessor(ctx context.Context) error {
	var response registryv1.GetInstanceResponse
	err := r.client.members.call(ctx, registryv1.Registry_GetInstance_FullMethodName, &registryv1.GetInstanceRequest{
		Namespace:   r.request.Namespace,
		Service:     r.request.Service,
		Id:          r.request.Id,
		Consistency: &registryv1.Consistency{Mode: &registryv1.Consistency_Linearizable_{}},
	}, &response)
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	found := response.Instance
	if found.GetGeneration() > r.generation && found.GetIncarnation() != r.request.Incarnation {
		return &Error{"ALREADY_EXISTS", "a later process has registered the id " + r.request.Id}
	}
	return err
}
