// Package quorate registers, finds and calls services in a Quorate cluster, and uses its keys.
//
// A [Client] keeps one connection to a member of the cluster, and moves to another member if that one fails.
// All types can be used by several goroutines.
package quorate

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
)

// Client is a client of one cluster. A process needs only one.
type Client struct {
	options    Options
	members    *members
	services   *serviceWatcher
	writeLease chan writeLease

	// ctx ends all background work, and running counts it. mu keeps work from starting after the end.
	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup
	mu      sync.Mutex
	// registrations has each open *Registration as a key.
	registrations sync.Map
}

// Connect checks the options and returns a client, which connects in the background.
func Connect(options Options) (*Client, error) {
	options, err := options.complete()
	if err != nil {
		return nil, err
	}
	members, err := newMembers(options)
	if err != nil {
		return nil, err
	}
	c := &Client{options: options, members: members, writeLease: make(chan writeLease, 1)}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	c.services = &serviceWatcher{client: c, sessionID: randomID(), wake: make(chan struct{}, 1)}
	c.writeLease <- writeLease{}
	if !options.NoDiscovery {
		c.start(func() { members.discover(c.ctx) })
	}
	return c, nil
}

// Conn returns the connection to the current member, for the generated clients in registryv1 and clusterv1.
// It sends the token, and repeats no call. Get it for each call, because a failover closes it.
func (c *Client) Conn() grpc.ClientConnInterface {
	if conn := c.members.current(); conn.GetState() == connectivity.TransientFailure {
		c.members.report(conn, ErrUnavailable)
	}
	return c.members.current()
}

// Close closes the registrations, ends the watches so that no drain waits for them, and disconnects.
func (c *Client) Close() {
	var closing sync.WaitGroup
	for registration := range c.registrations.Range {
		closing.Go(func() { _ = registration.(*Registration).Close() })
	}
	closing.Wait()
	c.mu.Lock()
	c.cancel()
	c.mu.Unlock()
	// The limit lets a listener close the client.
	goodbyes, done := context.WithTimeout(context.Background(), 2*time.Second)
	go func() {
		c.running.Wait()
		done()
	}()
	<-goodbyes.Done()
	c.members.close()
}

// start runs background work that Close waits for. A closed client starts none.
func (c *Client) start(work func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ctx.Err() == nil {
		c.running.Go(work)
	}
}
