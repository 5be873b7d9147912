package main

import (
	"log"
	"sync"
	"time"
)

// A system holds operations until they are approved.
type system struct {
	name string
	// ask returns when the request is stored. With `waits`, the operation starts as soon as it is
	// approved. Otherwise it may start only in `finish`.
	ask func(id string, waits bool) request
}

type request struct {
	// approve returns when the verdict is stored.
	approve func()
	// finish returns when the operation has run, and its result is stored.
	finish func()
}

// pendingTTL is how long the engines wait for a verdict, like the authority's `pending_ttl`.
const pendingTTL = 24 * time.Hour

type operation struct{ Workspace, Action, Target, Reason string }

func operationFor(id string) operation {
	return operation{"w1", "delete_workspace", id, "delete it"}
}

type verdict struct {
	Approved         bool
	Approver, Reason string
}

var approval = verdict{true, "alice", "ok"}

// startTimes has the time at which each operation ran, until its cycle ends.
var startTimes sync.Map

// execute is the gated operation.
func execute(id string) {
	if _, hasRun := startTimes.LoadOrStore(id, time.Now()); hasRun {
		log.Fatal("an operation ran twice: ", id)
	}
}

func takeStartTime(id string) time.Time {
	start, hasRun := startTimes.LoadAndDelete(id)
	if !hasRun {
		log.Fatal("an operation never ran: ", id)
	}
	return start.(time.Time)
}
