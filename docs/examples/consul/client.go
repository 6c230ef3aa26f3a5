// Registers a service with a TTL check, passes the check, and prints the instances that pass.
//
// CONSUL_HTTP_ADDR is the address of a member, and defaults to 127.0.0.1:8500.
package main

import (
	"context"
	"fmt"
	"log"
	"os/signal"
	"syscall"
	"time"

	"github.com/hashicorp/consul/api"
)

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	// A signal ends the loop, so that the service is deregistered.
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	client, err := api.NewClient(api.DefaultConfig())
	if err != nil {
		return err
	}
	agent := client.Agent()
	err = agent.ServiceRegister(&api.AgentServiceRegistration{
		ID:      "web-1",
		Name:    "web",
		Address: "10.0.0.5",
		Port:    8080,
		Tags:    []string{"blue"},
		Check:   &api.AgentServiceCheck{TTL: "10s"},
	})
	if err != nil {
		return err
	}
	defer agent.ServiceDeregister("web-1")

	options := &api.QueryOptions{}
	for round := 0; round < 3 && ctx.Err() == nil; round++ {
		// More often than the TTL, so that one late request does no harm.
		if err := agent.UpdateTTL("service:web-1", "", api.HealthPassing); err != nil {
			return err
		}
		instances, meta, err := client.Health().Service("web", "", true, options)
		if err != nil {
			return err
		}
		for _, instance := range instances {
			service := instance.Service
			fmt.Println(service.ID, service.Address, service.Port)
		}
		// The next call returns when the service has changed, or after three seconds.
		options = &api.QueryOptions{WaitIndex: meta.LastIndex, WaitTime: 3 * time.Second}
	}
	return nil
}
