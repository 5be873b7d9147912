// Command endings takes 200 subscriptions through every way in which one can end, and checks that
// no socket or goroutine is left. See clients/conformance/README.md for the servers.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"runtime/pprof"
	"sync"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"example.com/approvals"
	pb "example.com/approvals/approvalsv1"
)

type situation struct {
	server string
	// name is the case of subscription.json, if the server is the scripted one.
	name string
	// token is the approver's if it is nil.
	token approvals.TokenSource
	// ends is the reason with which the subscription ends by itself.
	ends string
}

var endless = []situation{
	{server: "authority"},
	{server: "authority", token: func(ctx context.Context) (string, error) { <-ctx.Done(); return "", ctx.Err() }},
	{server: "server", name: "every stream ends"},
	{server: "server", name: "every stream fails"},
	{server: "server", name: "every connection breaks"},
	{server: "gone"},
	{server: "closes"},
	{server: "silent"},
	{server: "http1"},
	{server: "deaf"},
}

var failing = []situation{
	{server: "authority", token: approvals.StaticToken("unknown"), ends: "UNAUTHENTICATED"},
	{server: "authority", token: func(context.Context) (string, error) { return "", errors.New("no key") }, ends: "UNAUTHENTICATED"},
	{server: "server", name: "a caller without a role is not retried", ends: "ROLE_MISSING"},
	{server: "server", name: "a message from a newer version is skipped", ends: "FIELD_INVALID"},
	{server: "server", name: "a stored cursor is passed on, and a permanent error ends the subscription", ends: "CURSOR_INVALID"},
}

var run struct {
	Authority, Cases string
	Tokens           struct{ Approver string }
	Endpoints        map[string]string
}

var script struct {
	Cases []struct {
		Name    string
		Request json.RawMessage
	}
}

func main() {
	time.AfterFunc(200*time.Second, func() { expect(false, "a subscription did not end") })
	slog.SetDefault(slog.New(slog.NewTextHandler(io.Discard, nil)))
	read(os.Getenv("CONFORMANCE"), &run)
	read(filepath.Join(run.Cases, "subscription.json"), &script)
	run.Endpoints["authority"] = run.Authority
	atStart := resources()

	var all sync.WaitGroup
	start := func(task func()) {
		all.Go(func() {
			task()
		})
	}
	// Every situation meets every ending at six ages, from connecting to the later retries.
	for _, situation := range endless {
		for _, ending := range []string{"context", "subscription", "gate"} {
			for _, milliseconds := range []time.Duration{0, 5, 50, 500, 2000, 6000} {
				start(func() { situation.endBy(ending, milliseconds*time.Millisecond) })
			}
		}
	}
	for number := range 20 {
		start(failing[number%len(failing)].awaitEnd)
	}
	// An outage is retried for longer than a bad token, and this outlasts every timer.
	start(func() { situation{server: "gone"}.endBy("gate", 130*time.Second) })
	start(func() { situation{server: "server", name: "every stream is silent"}.endBy("gate", 130*time.Second) })
	all.Wait()

	gate, unread := endless[0].subscribe()
	_, err := unread.Next(context.Background())
	expect(err == nil, err)
	gate.Close()

	// Each subscription has its own gate, and gRPC keeps goroutines even for an unused one. So the
	// sockets must be gone before the gates are closed, and the goroutines afterwards.
	eventually("sockets are left", func() bool { return resources().descriptors == atStart.descriptors })
	close(gates)
	for gate := range gates {
		gate.Close()
	}
	eventually("goroutines are left", func() bool { return resources() == atStart })
}

var gates = make(chan *approvals.Gate, 256)

func (s situation) subscribe() (*approvals.Gate, *approvals.Subscription) {
	gate, err := approvals.NewGate(approvals.Config{Endpoints: []string{run.Endpoints[s.server]}, TokenFile: run.Tokens.Approver})
	expect(err == nil, err)
	gates <- gate
	request := &pb.WatchApprovalsRequest{}
	for _, c := range script.Cases {
		if c.Name == s.name {
			expect(protojson.Unmarshal(c.Request, request) == nil, c.Name)
			request.WorkspaceIds = []string{c.Name}
		}
	}
	if s.token != nil {
		return gate, gate.WithToken(s.token).Subscribe(request)
	}
	return gate, gate.Subscribe(request)
}

func (s situation) endBy(ending string, age time.Duration) {
	gate, subscription := s.subscribe()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	time.AfterFunc(age, map[string]func(){"context": cancel, "subscription": subscription.Close, "gate": gate.Close}[ending])
	expected := approvals.ErrClosed
	if ending == "context" {
		expected = context.Canceled
	}
	err := readToEnd(ctx, subscription)
	expect(errors.Is(err, expected), s, ending, err)
}

func (s situation) awaitEnd() {
	started := time.Now()
	_, subscription := s.subscribe()
	err := readToEnd(context.Background(), subscription)
	var ended *approvals.SubscriptionError
	expect(errors.As(err, &ended) && ended.Reason == s.ends, s, err)
	expect(s.ends != "UNAUTHENTICATED" || time.Since(started) >= 2*time.Minute, s, "ended too early")
}

func readToEnd(ctx context.Context, subscription *approvals.Subscription) error {
	for {
		if _, err := subscription.Next(ctx); err != nil {
			return err
		}
	}
}

type usage struct{ descriptors, goroutines int }

func resources() usage {
	descriptors, err := os.ReadDir("/proc/self/fd")
	expect(err == nil, err)
	return usage{len(descriptors), runtime.NumGoroutine()}
}

func eventually(problem string, condition func() bool) {
	for started := time.Now(); !condition(); time.Sleep(10 * time.Millisecond) {
		expect(time.Since(started) < 10*time.Second, problem)
	}
}

func read(file string, into any) {
	text, err := os.ReadFile(file)
	expect(err == nil && json.Unmarshal(text, into) == nil, "cannot read", file)
}

func expect(condition bool, problem ...any) {
	if !condition {
		fmt.Println(problem...)
		pprof.Lookup("goroutine").WriteTo(os.Stdout, 1)
		os.Exit(1)
	}
}
