// Usage: caller IP PORT
//
// The commands /load, /counts and /stop of caller.py, with the xDS client of grpc-go.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	_ "google.golang.org/grpc/xds"
)

// Concurrent calls.
const loops = 4

// Longer than any call takes on a busy machine.
const timeout = 10 * time.Second

// textCodec sends empty requests, and reads responses as text.
type textCodec struct{}

func (textCodec) Name() string                { return "text" }
func (textCodec) Marshal(any) ([]byte, error) { return nil, nil }
func (textCodec) Unmarshal(data []byte, text any) error {
	*text.(*string) = string(data)
	return nil
}

type caller struct {
	Served   map[string]int `json:"served"`
	Failed   map[string]int `json:"failed"`
	lock     sync.Mutex
	stopping atomic.Bool
	running  sync.WaitGroup
}

func (c *caller) call(channel *grpc.ClientConn) {
	deadline, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	var port string
	err := channel.Invoke(deadline, "/test.Backend/Call", "", &port, grpc.ForceCodec(textCodec{}))
	c.lock.Lock()
	defer c.lock.Unlock()
	if err != nil {
		c.Failed[err.Error()]++
	} else {
		c.Served[port]++
	}
}

func (c *caller) startLoad(name string, pause time.Duration) {
	plain := grpc.WithTransportCredentials(insecure.NewCredentials())
	channel, err := grpc.NewClient("xds:///"+name, plain, grpc.WithDisableRetry())
	check(err)
	for i := 0; i < loops; i++ {
		c.running.Go(func() {
			for ; !c.stopping.Load(); time.Sleep(pause) {
				c.call(channel)
			}
		})
	}
}

func (c *caller) ServeHTTP(response http.ResponseWriter, request *http.Request) {
	var command struct {
		Name    string
		PauseMs int64
	}
	check(json.NewDecoder(request.Body).Decode(&command))
	switch request.URL.Path {
	case "/load":
		c.startLoad(command.Name, time.Duration(command.PauseMs)*time.Millisecond)
	case "/stop":
		c.stopping.Store(true)
		c.running.Wait()
	}
	c.lock.Lock()
	defer c.lock.Unlock()
	check(json.NewEncoder(response).Encode(c))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	// gRPC would send its connections to a proxy of the machine.
	check(os.Setenv("NO_PROXY", "*"))
	listener, err := net.Listen("tcp", net.JoinHostPort(os.Args[1], os.Args[2]))
	check(err)
	fmt.Println("grpc-go", grpc.Version, "is ready")
	check(http.Serve(listener, &caller{Served: map[string]int{}, Failed: map[string]int{}}))
}
