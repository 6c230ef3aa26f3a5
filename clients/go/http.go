package quorate

import (
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
)

// connectAttempts is the number of instances that a request tries if it cannot connect.
const connectAttempts = 3

// RoundTripper sends the requests for the host with the name of this service, such as http://payments/charge, to an
// instance from [Service.Pick]. If it cannot connect, it tries another one. It passes all requests on to next, which is
// [http.DefaultTransport] if nil, and may be the RoundTripper of another service.
func (s *Service) RoundTripper(next http.RoundTripper) http.RoundTripper {
	if next == nil {
		next = http.DefaultTransport
	}
	return roundTripper{s, next}
}

type roundTripper struct {
	service *Service
	next    http.RoundTripper
}

func (t roundTripper) RoundTrip(request *http.Request) (*http.Response, error) {
	if !strings.EqualFold(request.URL.Host, t.service.name) {
		return t.next.RoundTrip(request)
	}
	list, err := t.service.getCallable(request.Context())
	if err != nil {
		if request.Body != nil {
			request.Body.Close()
		}
		return nil, err
	}
	body := request.Body
	for attempt := 1; ; attempt++ {
		instance := list.preferred.pick()
		sent := request.Clone(request.Context())
		sent.URL.Host = instance.Address(request.URL.Scheme)
		sent.Body = body
		if sent.Host == request.URL.Host {
			sent.Host = ""
		}
		response, err := t.next.RoundTrip(sent)
		failure, ok := errors.AsType[*net.OpError](err)
		if !ok || failure.Op != "dial" || attempt == connectAttempts {
			return response, err
		}
		others := filtered(list.callable, func(other Instance) bool { return other != instance })
		list = newInstanceList(others, list.options)
		if body, ok = newBody(request); !ok || len(others) == 0 {
			return nil, err
		}
	}
}

// newBody returns the body for another attempt, because the transport has closed the previous one.
func newBody(request *http.Request) (io.ReadCloser, bool) {
	if request.Body == nil || request.Body == http.NoBody {
		return request.Body, true
	}
	if request.GetBody == nil {
		return nil, false
	}
	body, err := request.GetBody()
	return body, err == nil
}
