// A service of go-kit that responds with its name. The instance "old" registers over the Consul API, and "new" over the
// Eureka API. With the name "caller", it calls the service "orders" instead, and prints each result.
package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"time"

	"github.com/go-kit/kit/endpoint"
	"github.com/go-kit/kit/sd"
	"github.com/go-kit/kit/sd/consul"
	"github.com/go-kit/kit/sd/eureka"
	"github.com/go-kit/kit/sd/lb"
	"github.com/go-kit/log"
	"github.com/hashicorp/consul/api"
	"github.com/hudl/fargo"
	"github.com/op/go-logging"
)

var logger = log.NewLogfmtLogger(os.Stderr)

func main() {
	name, address := os.Getenv("NAME"), os.Getenv("ADDRESS")
	client, err := api.NewClient(api.DefaultConfig())
	if err != nil {
		panic(err)
	}
	listener, err := net.Listen("tcp", ":8080")
	if err != nil {
		panic(err)
	}
	switch name {
	case "caller":
		call(consul.NewInstancer(consul.NewClient(client), logger, "orders", nil, true))
	case "old":
		check := &api.AgentServiceCheck{HTTP: "http://" + address + ":8080/", Interval: "10s"}
		service := &api.AgentServiceRegistration{Name: "orders", Address: address, Port: 8080, Check: check}
		consul.NewRegistrar(consul.NewClient(client), service, logger).Register()
	case "new":
		logging.SetLevel(logging.CRITICAL, "fargo")
		connection := fargo.NewConn(os.Getenv("EUREKA_URL"))
		instance := &fargo.Instance{App: "orders", HostName: name, IPAddr: address, Port: 8080, Status: fargo.UP}
		eureka.NewRegistrar(&connection, instance, logger).Register()
	}
	panic(http.Serve(listener, http.HandlerFunc(func(response http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(response, name)
	})))
}

func call(instances sd.Instancer) {
	send := lb.Retry(1, 10*time.Second, lb.NewRoundRobin(sd.NewEndpointer(instances, connect, logger)))
	for range time.Tick(50 * time.Millisecond) {
		if body, err := send(context.Background(), nil); err != nil {
			fmt.Println("failure", err)
		} else {
			fmt.Printf("response %s\n", body)
		}
	}
}

func connect(address string) (endpoint.Endpoint, io.Closer, error) {
	return func(context.Context, any) (any, error) {
		response, err := http.Get("http://" + address)
		if err != nil {
			return nil, err
		}
		defer response.Body.Close()
		return io.ReadAll(response.Body)
	}, nil, nil
}
