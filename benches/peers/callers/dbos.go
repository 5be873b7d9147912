package main

import (
	"context"
	"log/slog"
	"os"

	"github.com/dbos-inc/dbos-transact-golang/dbos"
)

// dbosGate waits for a message, and then runs a step. It publishes no event for an inbox, which
// saves DBOS two writes.
func dbosGate(workflow dbos.Context, operation operation) (bool, error) {
	verdict, err := dbos.Recv[verdict](workflow, "verdict", pendingTTL)
	if err != nil || !verdict.Approved {
		return false, err
	}
	return dbos.RunAsStep(workflow, func(context.Context) (bool, error) {
		execute(operation.Target)
		return true, nil
	})
}

// startDBOS launches the library. Without a Conductor key, it contacts only its database.
func startDBOS(databaseURL string) system {
	logger := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))
	engine := must(dbos.NewContext(ctx, dbos.Config{AppName: "gate", DatabaseURL: databaseURL, Logger: logger}))
	dbos.RegisterWorkflow(engine, dbosGate)
	check(dbos.Launch(engine))

	return system{"DBOS", func(id string, _ bool) request {
		run := must(dbos.RunWorkflow(engine, dbosGate, operationFor(id), dbos.WithWorkflowID(id)))
		return request{
			approve: func() { check(dbos.Send(engine, id, approval, "verdict")) },
			finish:  func() { must(run.GetResult()) },
		}
	}}
}
