package quorate

import (
	"cmp"
	"context"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"quorate/clusterv1"
)

const (
	discoveryInterval = time.Minute
	// pauseMax bounds the pause between attempts, so that a client returns soon after an outage.
	pauseMax = 2 * time.Second
)

// connection is the channel to one member.
type connection struct {
	*grpc.ClientConn
	address string
}

// members holds the one connection of a client, and replaces it when its member fails.
type members struct {
	source  *accessSource
	options Options

	mu         sync.Mutex
	conn       *connection
	advertised []string
	isClosed   atomic.Bool
}

func newMembers(options Options) (*members, error) {
	first, err := readAccess(options)
	if err != nil {
		return nil, err
	}
	m := &members{source: &accessSource{options: options, last: first, readAt: time.Now()}, options: options}
	m.conn, err = m.dial(first.endpoints[rand.N(len(first.endpoints))])
	return m, err
}

func (m *members) dial(address string) (*connection, error) {
	transport := insecure.NewCredentials()
	if config := m.source.current().tls; config != nil {
		transport = credentials.NewTLS(config)
	}
	conn, err := grpc.NewClient("passthrough:///"+address,
		grpc.WithTransportCredentials(transport), grpc.WithPerRPCCredentials(headers{m}), grpc.WithNoProxy())
	return &connection{conn, address}, err
}

func (m *members) current() *connection {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.conn
}

// report moves to the next member if the failure calls for it. That ends all calls on the connection, which then
// report it too, without effect.
func (m *members) report(failed *connection, failure *Error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !failure.needsOtherMember() || m.conn != failed || m.isClosed.Load() {
		return
	}
	addresses := slices.Concat(m.source.current().endpoints, m.advertised)
	slices.Sort(addresses)
	addresses = slices.Compact(addresses)
	next := (slices.Index(addresses, failed.address) + 1) % len(addresses)
	if conn, err := m.dial(addresses[next]); err == nil {
		m.conn = conn
		go failed.Close()
	}
}

func (m *members) close() {
	m.isClosed.Store(true)
	m.current().Close()
}

// call sends a request that may be repeated, and leaves time for four members that hang.
func (m *members) call(ctx context.Context, method string, request, response any) error {
	return m.callWithin(ctx, m.options.Timeout, m.options.Timeout/4, method, request, response)
}

// callWithin repeats a request until a member accepts or refuses it.
func (m *members) callWithin(
	ctx context.Context, total, perAttempt time.Duration, method string, request, response any,
) error {
	if failure := checkEncoding(request.(proto.Message)); failure != nil {
		return failure
	}
	limited, cancel := context.WithTimeout(ctx, total)
	defer cancel()
	for failures := 0; ; failures++ {
		if m.isClosed.Load() {
			return ErrClosed
		}
		conn := m.current()
		attempt, cancel := context.WithTimeout(limited, perAttempt)
		var trailer metadata.MD
		err := conn.Invoke(attempt, method, request, response, grpc.Trailer(&trailer))
		cancel()
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		failure := fromStatus(err, trailer)
		if !failure.isTemporary() {
			return failure
		}
		m.report(conn, failure)
		if !sleep(limited, backoff(failures)) {
			return cmp.Or(ctx.Err(), error(failure.final()))
		}
	}
}

// discover keeps the addresses of the members current, so that the client outlasts those that it was given.
func (m *members) discover(ctx context.Context) {
	for {
		pause := pauseMax
		if addresses, _ := m.list(ctx); len(addresses) > 0 {
			m.mu.Lock()
			m.advertised = addresses
			m.mu.Unlock()
			pause = discoveryInterval
		}
		if !sleep(ctx, pause) {
			return
		}
	}
}

// list returns the addresses that the members advertise.
func (m *members) list(ctx context.Context) ([]string, error) {
	var status clusterv1.StatusResponse
	err := m.call(ctx, clusterv1.Cluster_Status_FullMethodName, &clusterv1.StatusRequest{}, &status)
	var addresses []string
	for _, member := range status.Members {
		if member.ClientAddress != "" {
			addresses = append(addresses, member.ClientAddress)
		}
	}
	return addresses, err
}

// localAddress returns the address from which this host reaches the members. It is a loopback address only if all
// members have one.
func (m *members) localAddress(ctx context.Context) (string, error) {
	advertised, err := m.list(ctx)
	if err != nil {
		return "", err
	}
	var found net.IP
	for _, address := range append([]string{m.current().address}, advertised...) {
		// Selects a route, and sends no packet.
		socket, err := new(net.Dialer).DialContext(ctx, "udp", address)
		if err != nil {
			continue
		}
		local := socket.LocalAddr().(*net.UDPAddr).IP
		socket.Close()
		if found == nil || found.IsLoopback() {
			found = local
		}
	}
	if found == nil {
		return "", invalid("address: this host has no route to a member; give the address of the instance")
	}
	return found.String(), nil
}

// headers adds the current token and the id of the client to each call.
type headers struct{ members *members }

func (h headers) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	values := map[string]string{}
	if token := h.members.source.current().token; token != "" {
		values["authorization"] = "Bearer " + token
	}
	if id := h.members.options.ClientID; id != "" {
		values["quorate-client-id"] = id
	}
	return values, nil
}

func (headers) RequireTransportSecurity() bool { return false }

// backoff returns the pause after a failed attempt. The first ones are short, so that a lease outlasts an election.
func backoff(earlierFailures int) time.Duration {
	limit := min(50*time.Millisecond<<min(earlierFailures, 6), pauseMax)
	return limit/2 + rand.N(limit/2)
}

// sleep reports whether the time has passed before the context has ended.
func sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-time.After(duration):
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

// randomID returns a number above 0 that JSON can represent exactly.
func randomID() uint64 {
	return 1 + rand.Uint64N(1<<53-1)
}
