//go:build conformance

package approvals_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"testing"
	"time"

	"example.com/approvals"
	pb "example.com/approvals/approvalsv1"
)

func backend(t *testing.T) *approvals.Gate {
	return gateWith(t, approvals.Config{Endpoints: []string{run.Authority}, TokenFile: run.Tokens.Backend})
}

type approver struct {
	*testing.T
	*approvals.Gate
}

func newApprover(t *testing.T) approver {
	return approver{t, gateWith(t, approvals.Config{Endpoints: []string{run.Authority}, TokenFile: run.Tokens.Approver})}
}

func (a approver) decide(id string, decision pb.Decision) {
	a.Helper()
	request := &pb.DecideRequest{ApprovalId: id, Decision: decision, Reason: "as discussed"}
	if err := a.Call(ctx, request, &pb.DecideResponse{}); err != nil {
		a.Fatal(err)
	}
}

func (a approver) get(id string) *pb.Approval {
	a.Helper()
	answer := &pb.GetApprovalResponse{}
	if err := a.Call(ctx, &pb.GetApprovalRequest{ApprovalId: id}, answer); err != nil {
		a.Fatal(err)
	}
	return answer.GetApproval()
}

func (a approver) result(id string) pb.OperationResult {
	return a.get(id).GetResult()
}

func (a approver) detail(id string) string {
	return a.get(id).GetFollowUp().GetNote()
}

func TestErrorReportsUnknownUnlessAResultWasReported(t *testing.T) {
	gate, approver, broken := backend(t), newApprover(t), errors.New("broken")
	for knows, expected := range map[bool]pb.OperationResult{false: pb.OperationResult_OPERATION_RESULT_UNKNOWN, true: pb.OperationResult_OPERATION_RESULT_FAILED} {
		id := pendingID(t, gate, "go-2")
		approver.decide(id, pb.Decision_DECISION_APPROVE)
		permit, err := gate.Require(ctx, operation("go-2"))
		if err != nil {
			t.Fatal(err)
		}
		execute := func() error {
			if knows {
				if err := permit.Report(ctx, approvals.Failed); err != nil {
					t.Error(err)
				}
			}
			return broken
		}
		if err := permit.Run(ctx, execute); err != broken {
			t.Error(err)
		}
		if result := approver.result(id); result != expected {
			t.Error(result)
		}
	}
}

// event returns the next event about an approval.
func event(t *testing.T, subscription *approvals.Subscription) (*pb.Event, string) {
	t.Helper()
	for {
		message, err := subscription.Next(ctx)
		if err != nil {
			t.Fatal(err)
		}
		if event := message.GetEvent(); event.GetApproval() != nil {
			return event, message.GetCursor()
		}
	}
}

func TestGateWaitsForTheDecisionAndSubscriptionResumesFromItsCursor(t *testing.T) {
	approver := newApprover(t)
	longWait := gateWith(t, approvals.Config{
		Endpoints: []string{run.Authority}, TokenFile: run.Tokens.Backend, Wait: 30 * time.Second, Deadline: 40 * time.Second,
	})
	waiting := make(chan error)
	go func() {
		_, err := longWait.Require(ctx, operation("go-3"))
		waiting <- err
	}()
	workspaces := []string{"go-3"}
	first := approver.Subscribe(&pb.WatchApprovalsRequest{Start: pb.WatchStart_WATCH_START_OLDEST, WorkspaceIds: workspaces})
	defer first.Close()
	requested, cursor := event(t, first)
	approver.decide(requested.GetApproval().GetId(), pb.Decision_DECISION_APPROVE)
	if err := <-waiting; err != nil {
		t.Fatal(err)
	}
	second := approver.Subscribe(&pb.WatchApprovalsRequest{AfterCursor: cursor, WorkspaceIds: workspaces})
	defer second.Close()
	for _, expected := range []pb.EventType{pb.EventType_EVENT_TYPE_APPROVED, pb.EventType_EVENT_TYPE_CONSUMED} {
		if event, _ := event(t, second); event.GetType() != expected {
			t.Error(event)
		}
	}
	// Cancelling the context of one Next does not close the subscription.
	short, cancel := context.WithTimeout(ctx, time.Millisecond)
	defer cancel()
	for {
		if _, err := second.Next(short); err != nil {
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Error(err)
			}
			break
		}
	}
	pendingID(t, backend(t), "go-3")
	if event, _ := event(t, second); event.GetType() != pb.EventType_EVENT_TYPE_REQUESTED {
		t.Error(event)
	}
}

func TestResumedCallConsumesOnlyItsApproval(t *testing.T) {
	gate, approver := backend(t), newApprover(t)
	asked, err := gate.PrepareApproval(ctx, operation("go-6"))
	if err != nil {
		t.Fatal(err)
	}
	id := asked.GetApproval().GetId()
	var pending *approvals.Pending
	if _, err := gate.Require(ctx, operation("go-6"), approvals.WithApprovalID(id)); !errors.As(err, &pending) {
		t.Fatal(err)
	}
	approver.decide(id, pb.Decision_DECISION_APPROVE)
	permit, err := gate.Require(ctx, operation("go-6"), approvals.WithApprovalID(id))
	if err != nil || permit.Approval.GetId() != id {
		t.Fatal(permit, err)
	}
	var used *approvals.Refused
	if _, err := gate.Require(ctx, operation("go-6"), approvals.WithApprovalID(id)); !errors.As(err, &used) || used.State != "CONSUMED" {
		t.Error(err)
	}
	ungated := approvals.Operation{WorkspaceID: "go-6", Action: "unlisted", OnBehalfOf: approvals.Nobody}
	if asked, err := gate.PrepareApproval(ctx, ungated); err != nil || asked.GetApproval() != nil {
		t.Error(asked, err)
	}
}

func TestUnverifiedServerIsNotCalled(t *testing.T) {
	own, err := tls.X509KeyPair([]byte(run.Secure.Certificate), []byte(run.Secure.Key))
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(run.Secure.CACertificates))
	for _, c := range []struct {
		name    string
		roots   *x509.CertPool
		outcome string
		seconds time.Duration
	}{
		{run.Secure.Name, roots, "pending", 30},
		{"other.test", roots, "unavailable", 2},
		{"", roots, "unavailable", 2},
		{run.Secure.Name, nil, "unavailable", 2},
	} {
		gate := gateWith(t, approvals.Config{
			Endpoints: []string{run.Secure.URL}, Deadline: c.seconds * time.Second,
			TLS: &tls.Config{Certificates: []tls.Certificate{own}, RootCAs: c.roots, ServerName: c.name},
		})
		_, err := gate.Require(ctx, operation("go-5"))
		if outcome, _, _ := describeOutcome(err); outcome != c.outcome {
			t.Errorf("%q: %v", c.name, err)
		}
	}
}
