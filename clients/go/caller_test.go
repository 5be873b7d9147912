//go:build conformance

package approvals_test

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"

	"google.golang.org/grpc/metadata"

	"example.com/approvals"
	pb "example.com/approvals/approvalsv1"
)

func TestCredentialInTheContextIsNeverSent(t *testing.T) {
	forwarded := metadata.Pairs("authorization", "Bearer "+tokenIn(run.Tokens.Approver), "x-approval-namespace", "other")
	ctx := metadata.NewOutgoingContext(context.Background(), forwarded)

	own := must(backend(t).GetStatus(context.Background(), &pb.GetStatusRequest{}))
	if status, err := backend(t).GetStatus(ctx, &pb.GetStatusRequest{}); status.GetPrincipal() != own.Principal {
		t.Errorf("a gate with a token called as %q: %v", status.GetPrincipal(), err)
	}

	withoutToken := gateWith(t, approvals.Config{Endpoints: []string{run.Authority}})
	status, err := withoutToken.GetStatus(ctx, &pb.GetStatusRequest{})
	if err == nil {
		t.Fatal("a gate without a token called as", status.Principal)
	}
	equal(t, errorOfType[*approvals.Unauthenticated](t, err).Reason, "UNAUTHENTICATED")
	equal(t, forwarded.Len(), 2)
}

func TestUnavailableMatchesTheErrorOfTheContext(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_, err := backend(t).GetPolicy(ctx)
	errorOfType[*approvals.Unavailable](t, err)
	equal(t, errors.Is(err, context.Canceled), true)
	equal(t, errors.Is(err, context.DeadlineExceeded), false)
}

func TestUnavailableMatchesTheErrorOfTheTokenSourceButKeepsItsType(t *testing.T) {
	cause := &approvals.Refused{Reason: "STOPPED"}
	gate := backend(t).WithToken(func(context.Context) (string, error) { return "", cause })
	_, err := gate.GetPolicy(context.Background())
	errorOfType[*approvals.Unavailable](t, err)
	equal(t, errors.Is(err, cause), true)
	equal(t, errors.As(err, new(*approvals.Refused)), false)
}

func TestSubscriptionErrorIsAnApprovalError(t *testing.T) {
	subscription := backend(t).Subscribe(&pb.WatchApprovalsRequest{AfterCursor: "damaged"})
	defer subscription.Close()
	errorOfType[approvals.ApprovalError](t, errorOf(subscription.Next(context.Background())))
}

func TestConnectionWithoutTLSUsesNoProxy(t *testing.T) {
	if proxy := run.Endpoints["gone"]; os.Getenv("HTTPS_PROXY") != proxy {
		// Go reads these variables only once, so this needs a new process.
		command := exec.Command(os.Args[0], "-test.run", t.Name())
		command.Env = append(os.Environ(), "HTTPS_PROXY="+proxy, "NO_PROXY=", "no_proxy=")
		if output, err := command.CombinedOutput(); err != nil {
			t.Fatalf("%s", output)
		}
		return
	}
	// This address reaches the same machine, but Go does not exempt it like a loopback address.
	endpoint := strings.Replace(run.Authority, "127.0.0.1", "0.0.0.0", 1)
	gate := gateWith(t, approvals.Config{Endpoints: []string{endpoint}, TokenFile: run.Tokens.Backend, AllowPlaintext: true})
	if _, err := gate.GetStatus(ctx, &pb.GetStatusRequest{}); err != nil {
		t.Error(err)
	}
}
