//go:build conformance

package approvals_test

import (
	"fmt"
	"strings"
	"testing"

	"example.com/approvals"
	pb "example.com/approvals/approvalsv1"
)

func TestRealServerPassesTheScenario(t *testing.T) {
	gate := backend(t)
	admin := gate.WithToken(approvals.StaticToken(tokenIn(run.Tokens.Admin)))
	approver := gate.WithToken(approvals.StaticToken(tokenIn(run.Tokens.Approver)))
	scenario(t, gate, admin, approver)
}

func TestApproverRevokesLiftsStopsAndResumes(t *testing.T) {
	gate, alice := backend(t), newApprover(t)
	decide := func(verdict approvals.Verdict) string {
		shown := must(gate.PrepareApproval(ctx, operation("go-8"))).Approval
		return must(alice.Decide(ctx, approvals.Shown(shown), verdict)).Id
	}
	equal(t, must(alice.GetStatus(ctx, nil)).Principal, "tokens:alice")
	equal(t, must(alice.GetPolicy(ctx)).UnlistedActions, pb.UnlistedActions_UNLISTED_ACTIONS_ALLOW)
	must(alice.RevokeApproval(ctx, &pb.RevokeApprovalRequest{ApprovalId: decide(approve), Reason: "a mistake"}))
	must(alice.LiftDenial(ctx, &pb.LiftDenialRequest{ApprovalId: decide(deny), Reason: "a mistake"}))
	var stops []string
	for _, reason := range []string{"an incident", "another incident"} {
		stops = append(stops, must(alice.Stop(ctx, &pb.StopRequest{WorkspaceId: "go-8", Reason: reason})).Stop.Id)
	}
	equal(t, ids(alice.ListStops(ctx, &pb.ListStopsRequest{PageSize: 1})), fmt.Sprint(stops))
	for _, id := range stops {
		equal(t, alice.Resume(ctx, &pb.ResumeRequest{StopId: id, Reason: "over"}), nil)
	}
	pendingID(t, gate, "go-8")
}

func TestOversizedHeadersAreARefusal(t *testing.T) {
	gate := backend(t).WithToken(approvals.StaticToken(strings.Repeat("x", 20_000)))
	for range 2 { // The second call knows the server's limit.
		errorOfType[*approvals.Refused](t, errorOf(gate.GetPolicy(ctx)))
	}
	errorOfType[*approvals.SubscriptionError](t, errorOf(gate.Subscribe(nil).Next(ctx)))
}

func TestClosingAGateClosesThoseDerivedFromItButNotItsOrigin(t *testing.T) {
	gate, token := backend(t), approvals.StaticToken(tokenIn(run.Tokens.Approver))
	gate.WithToken(token).Close()
	must(gate.GetPolicy(ctx))
	subscription := gate.WithToken(token).Subscribe(nil)
	must(subscription.Next(ctx))
	gate.Close()
	equal(t, errorOf(subscription.Next(ctx)), approvals.ErrClosed)
	errorOfType[*approvals.Unavailable](t, errorOf(first(gate.ListApprovals(ctx, nil))))
}
