package main

import (
	"log/slog"
	"net/http"
	"os"

	restate "github.com/restatedev/sdk-go"
	"github.com/restatedev/sdk-go/ingress"
	"github.com/restatedev/sdk-go/server"
)

// restateGate waits for a durable promise, and then runs a step.
func restateGate(workflow restate.WorkflowContext, operation operation) (bool, error) {
	promise := restate.Promise[verdict](workflow, "verdict")
	first, err := restate.WaitFirst(workflow, promise, restate.After(workflow, pendingTTL))
	if err != nil {
		return false, err
	}
	if first != promise {
		return false, nil
	}

	verdict, err := promise.Result()
	if err != nil {
		return false, err
	}
	if !verdict.Approved {
		return false, nil
	}

	step := func(restate.RunContext) error {
		execute(operation.Target)
		return nil
	}
	if err := restate.RunVoid(workflow, step); err != nil {
		return false, err
	}
	return true, nil
}

func restateDecide(workflow restate.WorkflowSharedContext, decision verdict) (bool, error) {
	if err := restate.Promise[verdict](workflow, "verdict").Resolve(decision); err != nil {
		return false, err
	}
	return true, nil
}

// system starts a worker, and registers it with the server.
func (s restateServer) system() system {
	gate := restate.NewWorkflow("Gate").
		Handler("run", restate.NewWorkflowHandler(restateGate)).
		Handler("decide", restate.NewWorkflowSharedHandler(restateDecide))
	logs := slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError})
	worker := server.NewRestate().WithLogger(logs, true).Bind(gate)
	address := freeAddress()
	go func() { check(worker.Start(ctx, address)) }()
	s.register(address)

	// By default, Go keeps only two idle connections, and most callers would reconnect.
	transport := &http.Transport{MaxIdleConnsPerHost: 4 * manyCallers}
	client := ingress.NewClient("http://"+s.ingress, ingress.WithHttpClient(&http.Client{Transport: transport}))
	return system{"Restate", func(id string, _ bool) request {
		must(ingress.WorkflowSend[operation](client, "Gate", id, "run").Send(ctx, operationFor(id)))
		return request{
			approve: func() { must(ingress.Workflow[verdict, bool](client, "Gate", id, "decide").Request(ctx, approval)) },
			finish:  func() { must(ingress.WorkflowHandle[bool](client, "Gate", id).Attach(ctx)) },
		}
	}}
}
