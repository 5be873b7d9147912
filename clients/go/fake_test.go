package approvals_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"example.com/approvals"
	"example.com/approvals/approvalstest"
	pb "example.com/approvals/approvalsv1"
)

func TestFakePassesTheScenario(t *testing.T) {
	gate := approvalstest.New(t).Gate
	scenario(t, gate, gate, gate)
}

// scenario also runs against the real server, so that the fake cannot drift.
func scenario(t *testing.T, gate, admin, approver *approvals.Gate) {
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
	equal(t, ids(admin.ListWorkspaces(ctx, &pb.ListWorkspacesRequest{WorkspaceIds: []string{"w", "unknown"}})), "[w]")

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
	// A second loop starts at the first page again.
	equal(t, must(first(listed)).Id, denied.Id)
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
	equal(t, refused(t, require(approvals.WithApprovalID(beforeTags.Id))).CancellationCause, "WORKSPACE_TAGS_CHANGED")

	question := approvals.Verdict{Decision: approvals.Deny, Reason: "Dump it first", AllowRetry: true}
	must(approver.Decide(ctx, approvals.Shown(request()), question))
	equal(t, errorOfType[*approvals.Pending](t, require()).RequestedChange(), "Dump it first")
}

func TestShownApprovalHasTheLastRun(t *testing.T) {
	equal(t, approvals.Shown(&pb.Approval{Series: &pb.SeriesStatus{LastRun: &pb.Run{Id: "run"}}}).LastRunID, "run")
}

func TestFakeHoldsApprovesOnceAndDenies(t *testing.T) {
	ctx := context.Background()
	fake := approvalstest.New(t)
	require := func(user string, count int, options ...approvals.RequireOption) error {
		operation := approvals.Operation{WorkspaceID: "w1", Action: "delete", OnBehalfOf: user, Context: map[string]any{"count": count}}
		permit, err := fake.Gate.Require(ctx, operation, options...)
		if err != nil {
			return err
		}
		return permit.Run(ctx, func() error { return nil })
	}
	held := func(user string, count int) string {
		return errorOfType[*approvals.Pending](t, require(user, count)).Approval.Id
	}
	first := held("sam", 1)
	fake.Approve(held("sam", 1))
	held("sam", 2)
	held("kim", 1)
	if err := require("sam", 1); err != nil || fake.Approvals()[0].Result != pb.OperationResult_OPERATION_RESULT_SUCCEEDED {
		t.Fatal(err, fake.Approvals())
	}
	if refused := errorOfType[*approvals.Refused](t, require("sam", 1, approvals.WithApprovalID(first))); refused.State != "CONSUMED" {
		t.Error(refused)
	}
	fake.Deny(held("sam", 1), "not now")
	if denied := errorOfType[*approvals.Denied](t, require("kim", 1)); denied.Reason() != "not now" {
		t.Error(denied)
	}
}

func TestPermitOfATestRunsWithoutAGate(t *testing.T) {
	if err := (&approvals.Permit{Approval: &pb.Approval{}}).Run(context.Background(), func() error { return nil }); err != nil {
		t.Error(err)
	}
}

func TestFakeReportsAMissingApproverOnlyWhilePending(t *testing.T) {
	fake := approvalstest.New(t)
	for workspace, closeRequest := range map[string]func(id string){
		"approved":  fake.Approve,
		"denied":    func(id string) { fake.Deny(id, "still in use") },
		"withdrawn": func(id string) { must(fake.Gate.WithdrawApproval(ctx, &pb.WithdrawApprovalRequest{ApprovalId: id})) },
		"cancelled": func(string) {
			equal(t, fake.Gate.DeleteWorkspace(ctx, &pb.DeleteWorkspaceRequest{WorkspaceId: "cancelled"}), nil)
		},
	} {
		operation := approvals.Operation{WorkspaceID: workspace, Action: "add_note", OnBehalfOf: approvals.Nobody}
		requested := must(fake.Gate.PrepareApproval(ctx, operation)).Approval
		equal(t, requested.DisplayHints.GetMissingApprovers(), 1)
		closeRequest(requested.Id)
		closed := must(fake.Gate.GetApproval(ctx, &pb.GetApprovalRequest{ApprovalId: requested.Id}))
		equal(t, closed.DisplayHints.GetMissingApprovers(), 0)
	}
}

func TestPermitHasTheContextThatWasSent(t *testing.T) {
	fake := approvalstest.New(t)
	tables := []string{"logs"}
	deletion := operation("w1")
	deletion.Context = approvals.Context{"tables": tables}
	prepared, err := fake.Gate.PrepareApproval(ctx, deletion)
	if err != nil {
		t.Fatal(err)
	}
	fake.Approve(prepared.GetApproval().GetId())

	// An option runs after the request was built, like another goroutine during the wait.
	permit, err := fake.Gate.Require(ctx, deletion, func(*pb.RequireApprovalRequest) error {
		tables[0] = "users"
		deletion.Context["force"] = true
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	equal(t, fmt.Sprint(permit.Operation.Context), "map[tables:[logs]]")
}
