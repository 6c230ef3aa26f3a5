package quorate

import (
	"context"
	"time"

	"google.golang.org/grpc"
)

const (
	progressIntervalMs = 10_000
	// silenceMax lets a client reach another member within the 15 seconds for which a drain waits for it.
	silenceMax = 12 * time.Second
	// A member is outdated beyond stalenessMax. It gets outdatedSilenceMax, in which it can still send its last state.
	stalenessMax       = 5 * time.Second
	outdatedSilenceMax = 3 * time.Second
	// queueLength is the number of messages that are applied together while the stream is behind.
	queueLength = 256
)

// watcher is the protocol of one kind of watch. One goroutine calls all its methods.
type watcher[Request, Response any] interface {
	open(ctx context.Context, conn *connection) (grpc.BidiStreamingClient[Request, Response], error)
	greeting() *Request
	receive(response *Response, member *freshness)
	// respond publishes the received changes, and then acknowledges them. It reports whether progress markers are due.
	respond(send func(*Request)) bool
	fail(failure *Error)
}

// freshness is what a stream knows about the state of its member.
type freshness struct {
	// confirmedAt is when that state was last known to be current; zero if unknown.
	confirmedAt time.Time
	isCurrent   bool
}

func (f *freshness) update(stalenessMs *uint64) {
	f.isCurrent = false
	if stalenessMs != nil {
		staleness := time.Duration(*stalenessMs) * time.Millisecond
		f.confirmedAt = time.Now().Add(-staleness)
		f.isCurrent = staleness <= stalenessMax
	}
}

// follow keeps a watch open on one member after the other, until ctx ends. A value in wake makes it respond.
func follow[Request, Response any](ctx context.Context, client *Client, w watcher[Request, Response], wake <-chan struct{}) {
	lastReason := ""
	for failures := 0; ; failures++ {
		conn := client.members.current()
		openedAt := time.Now()
		var member freshness
		failure := runStream(ctx, conn, w, wake, &member)
		if ctx.Err() != nil {
			return
		}
		client.members.report(conn, failure)
		w.fail(failure)
		if member.isCurrent && time.Since(openedAt) > time.Second {
			failures = 0
			lastReason = ""
		}
		// The failure of one member is no reason for a warning.
		if failure.Reason != lastReason && (failures >= 3 || !failure.isTemporary()) {
			lastReason = failure.Reason
			client.options.Logger.Warn("quorate: cannot watch, keeping the last state", "error", failure)
		}
		if !sleep(ctx, backoff(failures)) {
			return
		}
	}
}

func runStream[Request, Response any](
	ctx context.Context, conn *connection, w watcher[Request, Response], wake <-chan struct{}, member *freshness,
) *Error {
	silent := &Error{ErrUnavailable.Reason, "the member " + conn.address + " is silent or outdated"}
	// The stream outlasts ctx by its goodbye.
	streaming, cancel := context.WithCancel(context.Background())
	defer cancel()
	opening := time.AfterFunc(outdatedSilenceMax, cancel)
	stream, err := w.open(streaming, conn)
	if !opening.Stop() {
		return silent
	}
	if err != nil {
		return fromStatus(err, nil)
	}
	responses, ended := readAll(streaming, stream)
	// A failed stream reports its error to the reader.
	send := func(request *Request) { _ = stream.Send(request) }
	send(w.greeting())
	expectsProgress := w.respond(send)
	silence := time.NewTimer(outdatedSilenceMax)
	for {
		restartsTimer := !expectsProgress
		select {
		case response, ok := <-responses:
			if !ok {
				return <-ended
			}
			w.receive(response, member)
			for range len(responses) {
				w.receive(<-responses, member)
			}
			restartsTimer = true
		case <-wake:
		case <-silence.C:
			if expectsProgress {
				return silent
			}
		case <-ctx.Done():
			// After a half-close, no drain waits for this client.
			_ = stream.CloseSend()
			defer time.AfterFunc(time.Second, cancel).Stop()
			for range responses {
			}
			return ErrClosed
		}
		expectsProgress = w.respond(send)
		if restartsTimer && member.isCurrent {
			silence.Reset(silenceMax)
		} else if restartsTimer {
			silence.Reset(outdatedSilenceMax)
		}
	}
}

// readAll returns the responses of a stream, and then the failure that has ended it.
func readAll[Request, Response any](
	ctx context.Context, stream grpc.BidiStreamingClient[Request, Response],
) (<-chan *Response, <-chan *Error) {
	responses := make(chan *Response, queueLength)
	ended := make(chan *Error, 1)
	go func() {
		defer close(responses)
		for {
			response, err := stream.Recv()
			if err != nil {
				ended <- fromStatus(err, stream.Trailer())
				return
			}
			select {
			case responses <- response:
			case <-ctx.Done():
			}
		}
	}()
	return responses, ended
}
