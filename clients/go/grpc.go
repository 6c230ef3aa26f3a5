package quorate

import (
	"net/url"
	"path"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/base"
	"google.golang.org/grpc/balancer/endpointsharding"
	"google.golang.org/grpc/balancer/pickfirst"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/resolver"
)

const policyName = "quorate_weighted"

// shareKey names the attribute with the share of an endpoint.
type shareKey struct{}

func init() {
	balancer.Register(balancerBuilder{})
}

// DialOption lets [grpc.NewClient] use the targets quorate:///SERVICE and quorate:///NAMESPACE/SERVICE, optionally with
// a filter such as ?version=^1.2&zone=a&tag=blue&selector=team=shop.
//
// Calls go to the connected instances by their weights. A drain ends only after the last call has gone to its instance.
func (c *Client) DialOption() grpc.DialOption {
	return grpc.WithResolvers(resolverBuilder{c})
}

type resolverBuilder struct{ client *Client }

func (resolverBuilder) Scheme() string { return "quorate" }

// OverrideAuthority returns the name of the service, which certificates of its instances must have.
func (resolverBuilder) OverrideAuthority(target resolver.Target) string {
	return path.Base(target.URL.Path)
}

func (b resolverBuilder) Build(
	target resolver.Target, conn resolver.ClientConn, _ resolver.BuildOptions,
) (resolver.Resolver, error) {
	name, filter, err := parseTarget(target.URL)
	if err != nil {
		return nil, err
	}
	config := conn.ParseServiceConfig(`{"loadBalancingConfig": [{"` + policyName + `": {}}]}`)
	service := b.client.Watch(name, filter)
	go func() {
		// UpdateState returns when the new picker is in place. Only then is the change acknowledged.
		service.listen(func(list *instanceList) {
			state := resolver.State{ServiceConfig: config}
			shares := map[string]share{}
			for _, instance := range list.callable {
				sum := list.shareOf(instance)
				sum.weight += shares[instance.Address("grpc")].weight
				shares[instance.Address("grpc")] = sum
			}
			for address, sum := range shares {
				state.Endpoints = append(state.Endpoints, resolver.Endpoint{
					Addresses:  []resolver.Address{{Addr: address}},
					Attributes: attributes.New(shareKey{}, sum),
				})
			}
			_ = conn.UpdateState(state) // It fails only for an empty list, which the next change replaces.
		})
		if _, err := service.get(b.client.ctx); err != nil {
			conn.ReportError(err)
		}
	}()
	return serviceResolver{service}, nil
}

func parseTarget(target url.URL) (string, Filter, error) {
	malformed := invalid("target: write quorate:///SERVICE or quorate:///NAMESPACE/SERVICE, " +
		"optionally with the parameters version, zone, tag and selector")
	namespace, name := path.Split(strings.TrimPrefix(target.Path, "/"))
	query, err := url.ParseQuery(target.RawQuery)
	if err != nil || target.Host != "" || name == "" {
		return "", Filter{}, malformed
	}
	for parameter := range query {
		if parameter != "version" && parameter != "zone" && parameter != "tag" && parameter != "selector" {
			return "", Filter{}, malformed
		}
	}
	return name, Filter{
		Namespace: strings.TrimSuffix(namespace, "/"),
		Version:   query.Get("version"), Zone: query.Get("zone"), Tags: query["tag"], Selectors: query["selector"],
	}, nil
}

type serviceResolver struct{ *Service }

// ResolveNow has nothing to do, because the watch reports each change.
func (serviceResolver) ResolveNow(resolver.ResolveNowOptions) {}

type balancerBuilder struct{}

func (balancerBuilder) Name() string { return policyName }

// Build returns a balancer that keeps a connection to each endpoint.
func (balancerBuilder) Build(conn balancer.ClientConn, options balancer.BuildOptions) balancer.Balancer {
	children := balancer.Get(pickfirst.Name).Build
	wrapped := weightedConn{conn, path.Base(options.Target.URL.Path)}
	return endpointsharding.NewBalancer(wrapped, options, children, endpointsharding.Options{})
}

// weightedConn replaces the picker that takes the connected endpoints in turn by one that follows their weights.
type weightedConn struct {
	balancer.ClientConn
	service string
}

func (c weightedConn) UpdateState(state balancer.State) {
	var picker weightedPicker
	children := endpointsharding.ChildStatesFromPicker(state.Picker)
	for _, child := range children {
		own, ok := child.Endpoint.Attributes.Value(shareKey{}).(share)
		if ok && child.State.ConnectivityState == connectivity.Ready {
			picker.ready.add(child.State.Picker, own)
		}
	}
	if !picker.ready.isEmpty() {
		state.Picker = &picker
	} else if len(children) == 0 {
		state.Picker = base.NewErrPicker(noInstance(c.service))
	}
	c.ClientConn.UpdateState(state)
}

type weightedPicker struct{ ready weighted[balancer.Picker] }

func (p *weightedPicker) Pick(info balancer.PickInfo) (balancer.PickResult, error) {
	return p.ready.pick().Pick(info)
}
