// The driver of the Go library. `driver.py` in the directory above describes the commands.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"quorate"
	"quorate/clusterv1"
)

var (
	ctx          = context.Background()
	client       *quorate.Client
	registration *quorate.Registration
	keyWatch     *quorate.KeyWatch
	services     = map[string]*quorate.Service{}
	channels     = map[string]*grpc.ClientConn{}
)

func main() {
	respond(func() []string {
		options := quorate.Options{PreferZone: os.Getenv("PREFER_ZONE"), PreferRegion: os.Getenv("PREFER_REGION")}
		client = must(quorate.Connect(options))
		return nil
	})
	if client == nil {
		return
	}
	defer client.Close()
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		words := strings.Fields(lines.Text())
		respond(func() []string { return execute(words[0], words[1:]) })
	}
}

func respond(action func() []string) {
	defer func() {
		if err, ok := recover().(error); !ok {
			return
		} else if failure, ok := errors.AsType[*quorate.Error](err); ok {
			fmt.Println("error", failure.Reason, failure.Message)
		} else {
			fmt.Println("error FAILED", err)
		}
	}()
	fmt.Println("ok", strings.Join(action(), " "))
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func number(word string) int {
	return must(strconv.Atoi(word))
}

func repeat(count string, action func() string) (results []string) {
	for range number(count) {
		results = append(results, action())
	}
	return results
}

func watch(name string) *quorate.Service {
	if services[name] == nil {
		services[name] = client.Watch(name, quorate.Filter{})
	}
	return services[name]
}

func execute(command string, words []string) (results []string) {
	switch command {
	case "register":
		registration = must(client.Register(ctx, quorate.Spec{
			Service: words[0], Address: strings.TrimPrefix(words[1], "-"), Port: number(words[2]),
			TTL: time.Duration(number(words[3])) * time.Millisecond, Background: os.Getenv("BACKGROUND") != "",
		}))
	case "deregister":
		must(0, registration.Close())
	case "list":
		for _, instance := range must(watch(words[0]).Instances(ctx)) {
			results = append(results, instance.Id)
		}
	case "age":
		age, _ := watch(words[0]).Age()
		return []string{fmt.Sprint(age.Seconds())}
	case "pick":
		return repeat(words[1], func() string { return must(watch(words[0]).Pick(ctx)).Id })
	case "hash":
		for _, key := range words[1:] {
			results = append(results, must(watch(words[0]).PickHash(ctx, key)).Id)
		}
	case "block":
		watch(words[0]).OnChange(func([]quorate.Instance) { time.Sleep(2 * time.Second) })
	case "time":
		return []string{fmt.Sprint(timePicks(watch(words[0]), words[1] == "hash"))}
	case "grpc":
		return repeat(words[1], func() string { return callGRPC(words[0]) })
	case "http":
		return repeat(words[1], func() string { return callHTTP(words[0]) })
	default:
		return executeForKeys(command, words)
	}
	return results
}

func executeForKeys(command string, words []string) (results []string) {
	switch command {
	case "get":
		if entry, err := client.Get(ctx, words[0]); !errors.Is(err, quorate.ErrNotFound) {
			return []string{string(must(entry, err).Value)}
		}
	case "put":
		condition := quorate.Always
		if len(words) > 2 {
			condition = quorate.IfRevision(uint64(number(words[2])))
		}
		return []string{fmt.Sprint(must(client.Put(ctx, words[0], []byte(words[1]), condition)))}
	case "delete":
		must(0, client.Delete(ctx, words[0], quorate.Always))
	case "keys":
		if keyWatch == nil {
			keyWatch = client.WatchKeys("watched/")
		}
		for key, entry := range must(keyWatch.Entries(ctx)) {
			results = append(results, key+"="+string(entry.Value))
		}
	}
	return results
}

func timePicks(service *quorate.Service, byHash bool) float64 {
	started := time.Now()
	count := 0
	for ; count%100 > 0 || time.Since(started) < time.Second; count++ {
		if byHash {
			must(service.PickHash(ctx, "user-4711"))
		} else {
			must(service.Pick(ctx))
		}
	}
	return float64(time.Since(started)) / float64(count)
}

func callGRPC(target string) string {
	if channels[target] == nil {
		plain := grpc.WithTransportCredentials(insecure.NewCredentials())
		channels[target] = must(grpc.NewClient(target, plain, client.DialOption()))
	}
	return must(clusterv1.NewClusterClient(channels[target]).Status(ctx, &clusterv1.StatusRequest{})).Members[0].ClientAddress
}

func callHTTP(service string) string {
	caller := http.Client{Transport: watch(service).RoundTripper(nil)}
	response := must(caller.Post("http://"+service+"/echo?x=1", "text/plain", strings.NewReader("hello")))
	defer response.Body.Close()
	return string(must(io.ReadAll(response.Body)))
}
