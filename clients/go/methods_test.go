package approvals_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"example.com/approvals"
	"example.com/approvals/approvalstest"
	pb "example.com/approvals/approvalsv1"
)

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

func ids[T interface{ GetId() string }](list *approvals.Iterator[T]) string {
	var all []string
	for list.Next() {
		all = append(all, list.Current().GetId())
	}
	return fmt.Sprint(must(all, list.Err()))
}

func TestFakePassesTheScenario(t *testing.T) {
	scenario(t, approvalstest.New(t).Gate)
}

func TestRealServerPassesTheScenario(t *testing.T) {
	scenario(t, backend(t))
}

func scenario(t *testing.T, gate *approvals.Gate) {
	admin := gate.WithToken(approvals.StaticToken(tokenIn(run.Tokens.Admin)))
	approver := gate.WithToken(approvals.StaticToken(tokenIn(run.Tokens.Approver)))
	refused, invalid := errorOfType[*approvals.Refused], errorOfType[*approvals.InvalidOperation]
	put := func(id, parent string) error {
		return errorOf(admin.PutWorkspace(ctx, &pb.Workspace{Id: id, ParentId: parent}))
	}
	deletion := operation("w")
	require := func(options ...approvals.RequireOption) error {
		return errorOf(gate.Require(ctx, deletion, options...))
	}
	request := func() *pb.Approval {
		id := errorOfType[*approvals.Pending](t, require()).Approval.Id
		return must(approver.GetApproval(ctx, &pb.GetApprovalRequest{ApprovalId: id}))
	}

	equal(t, errors.Join(put("a", approvals.Root), put("b", approvals.Root), put("w", "a")), nil)
	equal(t, refused(t, put("a", "unknown")).Reason, "PARENT_NOT_FOUND")
	equal(t, invalid(t, put("a", "w")).Reason, "WORKSPACE_CYCLE")
	invalid(t, put("w", ""))
	equal(t, ids(admin.ListWorkspaces(ctx, &pb.ListWorkspacesRequest{PageSize: 1})), "[a b w]")

	withdrawn := must(gate.WithdrawApproval(ctx, &pb.WithdrawApprovalRequest{ApprovalId: request().Id}))
	equal(t, refused(t, require(approvals.WithApprovalID(withdrawn.Id))).State, "WITHDRAWN")
	invalid(t, require(approvals.WithApprovalID("")))

	moved := request()
	renamed := must(admin.PutWorkspace(ctx, &pb.Workspace{Id: "w", ParentId: "a", DisplayName: "New\tname"}))
	equal(t, renamed.DisplayName, "New name")
	equal(t, request().Id, moved.Id)
	equal(t, put("w", "b"), nil)
	equal(t, refused(t, errorOf(approver.Decide(ctx, approvals.Shown(moved), approve))).State, "CANCELLED")

	shown := request()
	invalid(t, errorOf(approver.Decide(ctx, approvals.ShownApproval{ID: shown.Id}, approve)))
	wrongHash := approvals.ShownApproval{ID: shown.Id, RequestHash: strings.Repeat("0", 64)}
	equal(t, refused(t, errorOf(approver.Decide(ctx, wrongHash, approve))).Reason, "HASH_MISMATCH")
	must(approver.Decide(ctx, approvals.Shown(shown), approve))
	withKey := []approvals.RequireOption{approvals.WithApprovalID(shown.Id), approvals.WithIdempotencyKey("key")}
	equal(t, must(gate.Require(ctx, deletion, withKey...)).Replayed, false)
	permit := must(gate.Require(ctx, deletion, withKey...))
	equal(t, permit.Replayed, true)
	runAgain := func() error {
		refused(t, permit.Run(ctx, func() error { panic("executed twice") }))
		return nil
	}
	equal(t, permit.Run(ctx, runAgain), nil)
	runAgain()
	equal(t, refused(t, require(withKey...)).Reason, "IDEMPOTENCY_KEY_SPENT")
	failure := &pb.ReportResultRequest{ApprovalId: shown.Id, Result: pb.OperationResult_OPERATION_RESULT_FAILED}
	equal(t, refused(t, errorOf(gate.ReportResult(ctx, failure))).Reason, "RESULT_RECORDED")

	denied := must(approver.Decide(ctx, approvals.ShownApproval{ID: request().Id}, deny))
	errorOfType[*approvals.Denied](t, require())
	listed := approver.ListApprovals(ctx, &pb.ListApprovalsRequest{WorkspaceIds: []string{"b"}, IncludeDescendants: true, PageSize: 1})
	equal(t, ids(listed), fmt.Sprint([]string{denied.Id, shown.Id, moved.Id, withdrawn.Id}))

	equal(t, refused(t, admin.DeleteWorkspace(ctx, &pb.DeleteWorkspaceRequest{WorkspaceId: "b"})).Reason, "WORKSPACE_HAS_CHILDREN")
	equal(t, admin.DeleteWorkspace(ctx, &pb.DeleteWorkspaceRequest{WorkspaceId: "b", Force: true}), nil)
	deletion.Context = map[string]any{"another": true}
	equal(t, refused(t, require()).Reason, "WORKSPACE_DELETED")
	equal(t, put("w", "a"), nil)

	beforeTags := request()
	putTags := func(tags *pb.WorkspaceTags) string {
		return fmt.Sprint(must(admin.PutWorkspace(ctx, &pb.Workspace{Id: "w", ParentId: "a", Tags: tags})).Tags.GetNames())
	}
	putTags(&pb.WorkspaceTags{Names: []string{"trial"}})
	equal(t, refused(t, require(approvals.WithApprovalID(beforeTags.Id))).State, "CANCELLED")
	equal(t, putTags(nil), "[trial]")
	equal(t, putTags(&pb.WorkspaceTags{}), "[]")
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

func TestShownApprovalHasTheLastRun(t *testing.T) {
	equal(t, approvals.Shown(&pb.Approval{Series: &pb.SeriesStatus{LastRun: &pb.Run{Id: "run"}}}).LastRunID, "run")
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
	list := gate.ListApprovals(ctx, nil)
	equal(t, list.Next(), false)
	errorOfType[*approvals.Unavailable](t, list.Err())
}
