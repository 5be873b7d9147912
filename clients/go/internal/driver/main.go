// Runs the commands on its input. See "Behind load balancers" in ../../../conformance/README.md.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"example.com/approvals"
	pb "example.com/approvals/approvalsv1"
)

type settings struct {
	URL, CA, Cert, Key string
	TokenFile          string `json:"token_file"`
	Deadline, Wait     time.Duration
}

type command struct {
	ID              int
	Call, Workspace string
	Gate            settings
}

func newGate(s settings) *approvals.Gate {
	gate, err := approvals.NewGate(approvals.Config{
		Endpoints: []string{s.URL}, TokenFile: s.TokenFile, CAFile: s.CA, CertificateFile: s.Cert, KeyFile: s.Key,
		Deadline: s.Deadline * time.Second, Wait: s.Wait * time.Second,
	})
	if err != nil {
		panic(err)
	}
	return gate
}

func require(gate *approvals.Gate, workspace string) string {
	operation := approvals.Operation{WorkspaceID: workspace, Action: "delete_workspace", OnBehalfOf: approvals.Nobody}
	_, err := gate.Require(context.Background(), operation)
	switch {
	case err == nil:
		return "permitted"
	case errors.As(err, new(*approvals.Pending)):
		return "pending"
	}
	return err.Error()
}

func nextEvent(subscription *approvals.Subscription) string {
	for {
		response, err := subscription.Next(context.Background())
		if err != nil {
			return err.Error()
		}
		if event := response.GetEvent(); event != nil {
			return fmt.Sprint(int(event.Type))
		}
	}
}

func reply(id int, result string) {
	line, _ := json.Marshal(map[string]any{"id": id, "result": result})
	fmt.Println(string(line))
}

func main() {
	gates := map[settings]*approvals.Gate{}
	subscriptions := map[string]*approvals.Subscription{}
	fmt.Println("ready")

	for input := json.NewDecoder(os.Stdin); input.More(); {
		var c command
		if err := input.Decode(&c); err != nil {
			panic(err)
		}

		if gates[c.Gate] == nil {
			gates[c.Gate] = newGate(c.Gate)
		}
		gate := gates[c.Gate]
		if c.Call == "require" {
			go func() { reply(c.ID, require(gate, c.Workspace)) }()
			continue
		}

		if subscriptions[c.Workspace] == nil {
			request := &pb.WatchApprovalsRequest{Start: pb.WatchStart_WATCH_START_OLDEST, WorkspaceIds: []string{c.Workspace}}
			subscriptions[c.Workspace] = gate.Subscribe(request)
		}
		subscription := subscriptions[c.Workspace]
		go func() { reply(c.ID, nextEvent(subscription)) }()
	}
}
