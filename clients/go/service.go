package quorate

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"

	"quorate/registryv1"
)

// Instance is an instance that can be called. Do not change it: all readers share it.
type Instance struct{ *registryv1.Instance }

// Address returns HOST:PORT of the endpoint with this protocol, or else of the main endpoint.
func (i Instance) Address(protocol string) string {
	index := slices.IndexFunc(i.Endpoints, func(endpoint *registryv1.Endpoint) bool {
		return protocol != "" && endpoint.Protocol == protocol
	})
	endpoint := i.Endpoints[max(index, 0)]
	return net.JoinHostPort(endpoint.Address, strconv.Itoa(int(endpoint.Port)))
}

// Filter selects instances. Empty fields match all.
type Filter struct {
	// Namespace replaces that of the client.
	Namespace string
	// Version is an exact version, or a range such as "^1.2".
	Version string
	Zone    string
	// All Tags are required, and all Selectors on the metadata: "k=v", "k!=v", "k" or "!k".
	Tags, Selectors []string
}

// Service is the watched list of a service. It keeps its last state while the cluster is down.
// Its methods return from memory. Before the first state, they wait for at most the timeout of the client.
type Service struct {
	*view[*instanceList]
	name string
}

// Watch starts to watch the instances of a service that can be called. The service need not exist.
func (c *Client) Watch(service string, filter Filter) *Service {
	filter.Namespace = cmp.Or(filter.Namespace, c.options.Namespace)
	s := &subscription{service: service, filter: filter}
	s.view = newView[*instanceList](c)
	s.prepare = func(instances map[string]*registryv1.Instance) *instanceList {
		sorted := make([]Instance, 0, len(instances))
		for _, id := range slices.Sorted(maps.Keys(instances)) {
			sorted = append(sorted, Instance{instances[id]})
		}
		return newInstanceList(sorted, &c.options)
	}
	if failure := checkEncoding(s.request(0)); failure != nil {
		s.fail(failure)
	} else {
		c.services.add(s)
	}
	return &Service{s.view, service}
}

// Instances returns the instances, ordered by id. Do not change the slice.
func (s *Service) Instances(ctx context.Context) ([]Instance, error) {
	list, err := s.get(ctx)
	if err != nil {
		return nil, err
	}
	return list.all, nil
}

// Pick returns a random instance in proportion to the weights, from the preferred zone if the client has one.
func (s *Service) Pick(ctx context.Context) (Instance, error) {
	list, err := s.getCallable(ctx)
	if err != nil {
		return Instance{}, err
	}
	return list.preferred.pick(), nil
}

// PickHash returns the same instance for the same key while that instance exists, in all libraries and members.
// It follows the weights, ignores the zones, and takes time in proportion to the number of instances.
func (s *Service) PickHash(ctx context.Context, key string) (Instance, error) {
	list, err := s.getCallable(ctx)
	if err != nil {
		return Instance{}, err
	}
	return pickByHash(list.callable, key), nil
}

// OnChange calls a function with the current list, and after changes. A drain waits until it has returned, and so do
// the other services of the client: it must not block.
func (s *Service) OnChange(listener func([]Instance)) {
	s.listen(func(list *instanceList) { listener(list.all) })
}

func (s *Service) getCallable(ctx context.Context) (*instanceList, error) {
	list, err := s.get(ctx)
	if err == nil && len(list.callable) == 0 {
		return nil, noInstance(s.name)
	}
	return list, err
}

func noInstance(service string) error {
	message := fmt.Sprintf("no instance of %s can be called now: `quorate resolve %[1]s --explain` shows why", service)
	return &Error{ErrNoInstance.Reason, message}
}
