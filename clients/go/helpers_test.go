package approvals_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"net"
	"testing"

	"google.golang.org/grpc"

	"example.com/approvals"
	pb "example.com/approvals/approvalsv1"
)

var ctx = context.Background()

var (
	approve = approvals.Verdict{Decision: approvals.Approve}
	deny    = approvals.Verdict{Decision: approvals.Deny, Reason: "not now"}
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func errorOf[T any](_ T, err error) error {
	return err
}

func equal[T comparable](t *testing.T, actual, expected T) {
	t.Helper()
	if actual != expected {
		t.Fatalf("got %v, want %v", actual, expected)
	}
}

func errorOfType[E error](t *testing.T, err error) (found E) {
	t.Helper()
	if !errors.As(err, &found) {
		t.Fatalf("%v is not a %T", err, found)
	}
	return found
}

func gateWith(t *testing.T, config approvals.Config) *approvals.Gate {
	t.Helper()
	gate, err := approvals.NewGate(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(gate.Close)
	return gate
}

func operation(workspace string) approvals.Operation {
	return approvals.Operation{WorkspaceID: workspace, Action: "delete_workspace", OnBehalfOf: approvals.Nobody}
}

func pendingID(t *testing.T, gate *approvals.Gate, workspace string) string {
	t.Helper()
	_, err := gate.Require(ctx, operation(workspace))
	var pending *approvals.Pending
	if !errors.As(err, &pending) {
		t.Fatal(err)
	}
	return pending.Approval.GetId()
}

func ids[T interface{ GetId() string }](list iter.Seq2[T, error]) string {
	var all []string
	for item, err := range list {
		all = append(all, must(item, err).GetId())
	}
	return fmt.Sprint(all)
}

func first[T any](list iter.Seq2[T, error]) (T, error) {
	for item, err := range list {
		return item, err
	}
	panic("the list is empty")
}

// serve starts a server without TLS, and returns its address.
func serve(t *testing.T, service pb.ApprovalServiceServer) string {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	server := grpc.NewServer()
	pb.RegisterApprovalServiceServer(server, service)
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	return listener.Addr().String()
}
