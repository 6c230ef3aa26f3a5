// The service payments is a gRPC server. It books each charge in the service ledger, over HTTP.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"google.golang.org/grpc"

	"payments/paymentspb"
	"quorate"
)

var version = os.Getenv("VERSION")

type payments struct {
	paymentspb.UnimplementedPaymentsServer
	ledger *http.Client
}

func (p payments) Charge(ctx context.Context, charge *paymentspb.ChargeRequest) (*paymentspb.ChargeResponse, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://ledger/", strings.NewReader(charge.Item))
	if err != nil {
		return nil, err
	}
	response, err := p.ledger.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("ledger: %s", response.Status)
	}
	booking, err := io.ReadAll(response.Body)
	return &paymentspb.ChargeResponse{Receipt: fmt.Sprintf("payments %s > %s", version, booking)}, err
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	registry, err := quorate.Connect(quorate.Options{})
	if err != nil {
		log.Fatal(err)
	}
	defer registry.Close()

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	ledger := &http.Client{Transport: registry.Watch("ledger", quorate.Filter{}).RoundTripper(nil)}
	server := grpc.NewServer()
	paymentspb.RegisterPaymentsServer(server, payments{ledger: ledger})
	go server.Serve(listener)
	defer server.GracefulStop()

	port := listener.Addr().(*net.TCPAddr).Port
	registration, err := registry.Register(ctx, quorate.Spec{Service: "payments", Port: port, Version: version})
	if err != nil {
		log.Fatal(err)
	}
	defer registration.Close()
	<-ctx.Done()
}
