package main

import (
	"errors"
	"log"
	"time"

	"example.com/approvals"
)

type gates struct{ backend, waitingBackend, approver *approvals.Gate }

func connectGates(address, backendToken, approverToken string) gates {
	connect := func(token string, wait time.Duration) *approvals.Gate {
		return must(approvals.NewGate(approvals.Config{
			Endpoints: []string{"http://" + address}, Token: approvals.StaticToken(token), Wait: wait, Deadline: time.Minute,
		}))
	}
	return gates{connect(backendToken, 0), connect(backendToken, 30*time.Second), connect(approverToken, 0)}
}

// system returns the authority. Without `reportsResult`, it shows what ReportResult costs.
func (g gates) system(name string, reportsResult bool) system {
	return system{name, func(id string, waits bool) request {
		fields := operationFor(id)
		operation := approvals.Operation{
			WorkspaceID: fields.Workspace, Action: fields.Action, Reason: fields.Reason, OnBehalfOf: "sam",
			Context: approvals.Context{"target": fields.Target},
		}
		var pending *approvals.Pending
		if _, err := g.backend.Require(ctx, operation); !errors.As(err, &pending) {
			log.Fatal("the request is not pending: ", err)
		}

		approve := func() {
			verdict := approvals.Verdict{Decision: approvals.Approve, Reason: approval.Reason}
			must(g.approver.Decide(ctx, approvals.Shown(pending.Approval), verdict))
		}
		use := func(gate *approvals.Gate) {
			permit := must(gate.Require(ctx, operation))
			execute(id)
			if reportsResult {
				// Unlike Run, Report returns its error, so a lost result cannot count as a cycle.
				check(permit.Report(ctx, approvals.Succeeded))
			}
		}
		if !waits {
			return request{approve, func() { use(g.backend) }}
		}

		done := make(chan struct{})
		go func() {
			use(g.waitingBackend)
			close(done)
		}()
		return request{approve, func() { <-done }}
	}}
}
