package approvalstest

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"example.com/approvals"
	pb "example.com/approvals/approvalsv1"
)

const (
	pending   = pb.ApprovalState_APPROVAL_STATE_PENDING
	approved  = pb.ApprovalState_APPROVAL_STATE_APPROVED
	denied    = pb.ApprovalState_APPROVAL_STATE_DENIED
	consumed  = pb.ApprovalState_APPROVAL_STATE_CONSUMED
	withdrawn = pb.ApprovalState_APPROVAL_STATE_WITHDRAWN
	revoked   = pb.ApprovalState_APPROVAL_STATE_REVOKED
	cancelled = pb.ApprovalState_APPROVAL_STATE_CANCELLED
)

func (s *service) RequireApproval(_ context.Context, request *pb.RequireApprovalRequest) (*pb.RequireApprovalResponse, error) {
	approval, err := s.approvalFor(request, request.ApprovalId)
	if err != nil {
		return nil, err
	}

	earlier, replayed := s.keys[request.IdempotencyKey]
	response := &pb.RequireApprovalResponse{Approval: approval, Replayed: replayed}
	switch {
	case replayed && earlier != approval:
		return nil, refusal(codes.Aborted, "IDEMPOTENCY_KEY_REUSED")
	case replayed && approval.Result != pb.OperationResult_OPERATION_RESULT_UNSPECIFIED:
		return nil, refusal(codes.Aborted, "IDEMPOTENCY_KEY_SPENT")
	case replayed || approval.State == approved:
		setState(approval, consumed)
		s.keys[request.IdempotencyKey] = approval
		response.Outcome = pb.Outcome_OUTCOME_APPROVED
	case approval.State == pending:
		response.Outcome = pb.Outcome_OUTCOME_PENDING
	case approval.State == denied:
		response.Outcome = pb.Outcome_OUTCOME_DENIED
	default:
		return nil, wrongState("NOT_APPROVED", approval)
	}
	return response, nil
}

func (s *service) PrepareApproval(_ context.Context, request *pb.PrepareApprovalRequest) (*pb.PrepareApprovalResponse, error) {
	approval, err := s.approvalFor(request, "")
	return &pb.PrepareApprovalResponse{Approval: approval}, err
}

func (s *service) GetApproval(_ context.Context, request *pb.GetApprovalRequest) (*pb.GetApprovalResponse, error) {
	approval, err := s.find(request.Namespace, request.ApprovalId)
	if err != nil {
		return nil, err
	}
	return &pb.GetApprovalResponse{Approval: s.forReader(approval)}, nil
}

func (s *service) ListApprovals(_ context.Context, request *pb.ListApprovalsRequest) (*pb.ListApprovalsResponse, error) {
	if request.Person != "" || request.IdSuffix != "" || request.StartTime != nil || request.EndTime != nil {
		return nil, status.Error(codes.Unimplemented, "the fake gate does not support filters by person, id or time")
	}

	var listed []*pb.Approval
	for _, approval := range s.approvals {
		if approval.Id == cmp.Or(request.PageToken, request.BeforeId) {
			break
		}
		isIn := func(id string) bool {
			return approval.WorkspaceId == id || request.IncludeDescendants && s.tree(request.Namespace).isInSubtree(approval.WorkspaceId, id)
		}
		if approval.Namespace == orDefault(request.Namespace) &&
			request.BudgetUses != pb.BudgetUses_BUDGET_USES_ONLY &&
			(len(request.WorkspaceIds) == 0 || slices.ContainsFunc(request.WorkspaceIds, isIn)) &&
			(request.OnBehalfOf == "" || request.OnBehalfOf == approval.OnBehalfOf) &&
			(len(request.States) == 0 || slices.Contains(request.States, approval.State)) &&
			(len(request.Actions) == 0 || slices.Contains(request.Actions, approval.Action)) {
			listed = append(listed, s.forReader(approval))
		}
	}

	slices.Reverse(listed)
	page, token := firstPage(listed, request.PageSize)
	return &pb.ListApprovalsResponse{Approvals: page, NextPageToken: token}, nil
}

// forReader returns an approval as the calls that read return it. Everybody may decide.
func (s *service) forReader(approval *pb.Approval) *pb.Approval {
	eligibility := pb.Eligibility_ELIGIBILITY_NOT_PENDING
	if approval.State == pending {
		eligibility = pb.Eligibility_ELIGIBILITY_ALLOWED
	}
	name := s.tree(approval.Namespace).workspaces[approval.WorkspaceId].GetDisplayName()
	shown := proto.CloneOf(approval)
	shown.ReaderView = &pb.ReaderView{Approve: eligibility, Deny: eligibility, WorkspaceDisplayName: name}
	if name != "" {
		shown.Title += " (" + name + ")"
	}
	return shown
}

func (s *service) Decide(_ context.Context, request *pb.DecideRequest) (*pb.DecideResponse, error) {
	var state pb.ApprovalState
	switch {
	case request.Decision == approvals.Approve && !request.AllowRetry:
		state = approved
	case request.Decision == approvals.Deny && strings.TrimSpace(request.Reason) != "":
		state = denied
	default:
		return nil, invalid("a verdict must approve without allow_retry, or deny with a reason")
	}

	approval, err := s.find(request.Namespace, request.ApprovalId)
	if err != nil {
		return nil, err
	}
	if request.RequestHash != "" && request.RequestHash != approval.RequestHash {
		return nil, refusal(codes.Aborted, "HASH_MISMATCH")
	}

	if approval.State == pending {
		setState(approval, state)
		approval.Verdicts = []*pb.Verdict{{Decision: request.Decision, Reason: request.Reason}}
		if state == denied {
			approval.ChangeRequested = request.AllowRetry
			s.applyDenial(approval, !request.AllowRetry)
		}
	} else if approval.State != state {
		return nil, wrongState("NOT_PENDING", approval)
	}
	return &pb.DecideResponse{Approval: approval}, nil
}

// applyDenial closes the duplicates of a denied request.
func (s *service) applyDenial(denial *pb.Approval, hasCooldown bool) {
	if hasCooldown {
		s.denials = append(s.denials, denial)
	}
	for _, approval := range s.approvals {
		switch {
		case !isDuplicate(approval, denial):
		case approval.State == approved:
			setState(approval, revoked)
		case approval.State == pending && hasCooldown:
			setState(approval, cancelled)
			approval.Cancellation = &pb.Cancellation{Cause: pb.CancellationCause_CANCELLATION_CAUSE_DENIAL, DenialId: denial.Id}
		}
	}
}

func (s *service) WithdrawApproval(_ context.Context, request *pb.WithdrawApprovalRequest) (*pb.WithdrawApprovalResponse, error) {
	approval, err := s.find(request.Namespace, request.ApprovalId)
	if err != nil {
		return nil, err
	}
	if isOpen(approval) {
		setState(approval, withdrawn)
		approval.CloseReason = request.Reason
	} else if approval.State != withdrawn {
		return nil, wrongState("NOT_PENDING", approval)
	}
	return &pb.WithdrawApprovalResponse{Approval: approval}, nil
}

func (s *service) ReportResult(_ context.Context, request *pb.ReportResultRequest) (*pb.ReportResultResponse, error) {
	approval, err := s.find(request.Namespace, request.ApprovalId)
	if err != nil {
		return nil, err
	}
	if approval.State != consumed {
		return nil, wrongState("NOT_CONSUMED", approval)
	}
	switch approval.Result {
	case pb.OperationResult_OPERATION_RESULT_UNSPECIFIED, pb.OperationResult_OPERATION_RESULT_UNKNOWN, request.Result:
		approval.Result = request.Result
		return &pb.ReportResultResponse{Approval: approval}, nil
	}
	return nil, refusal(codes.FailedPrecondition, "RESULT_RECORDED")
}

func (s *service) approvalFor(request operation, id string) (*pb.Approval, error) {
	if err := checkOperation(request); err != nil {
		return nil, err
	}
	hash, err := approvals.RequestHash(request.GetWorkspaceId(), request.GetAction(), request.GetContext().AsMap())
	if err != nil {
		return nil, err
	}
	requested := &pb.Approval{
		Id: "fake-" + strconv.Itoa(len(s.approvals)+1), State: pending, ApprovalsRequired: 1,
		Namespace: orDefault(request.GetNamespace()), WorkspaceId: request.GetWorkspaceId(), Action: request.GetAction(),
		Context: request.GetContext(), RequestHash: hash, OnBehalfOf: request.GetOnBehalfOf(), Reason: request.GetReason(),
		Title: defaultTitle(request), DisplayHints: &pb.DisplayHints{MissingApprovers: 1},
	}

	if id != "" {
		return s.named(requested, id)
	}
	if s.tree(requested.Namespace).deleted[requested.WorkspaceId] {
		return nil, refusal(codes.FailedPrecondition, "WORKSPACE_DELETED")
	}
	for _, denial := range s.denials {
		if isDuplicate(denial, requested) {
			return denial, nil
		}
	}
	for _, approval := range s.approvals {
		if isOpen(approval) && isDuplicate(approval, requested) && approval.OnBehalfOf == requested.OnBehalfOf {
			return approval, nil
		}
	}

	for _, earlier := range s.approvals {
		if earlier.ChangeRequested && isDuplicate(earlier, requested) && earlier.OnBehalfOf == requested.OnBehalfOf {
			requested.PreviousChangeRequested, requested.PreviousDenialReason = true, earlier.Verdicts[0].Reason
		}
	}
	s.approvals = append(s.approvals, requested)
	return requested, nil
}

// named returns the approval that a call names, or the denial that cancelled it.
func (s *service) named(requested *pb.Approval, id string) (*pb.Approval, error) {
	approval, err := s.find(requested.Namespace, id)
	switch {
	case err != nil:
		return nil, err
	case !isDuplicate(approval, requested) || approval.OnBehalfOf != requested.OnBehalfOf:
		return nil, refusal(codes.Aborted, "OPERATION_MISMATCH")
	case approval.Cancellation.GetDenialId() != "":
		return s.find(approval.Namespace, approval.Cancellation.DenialId)
	}
	return approval, nil
}

func (s *service) find(namespace, id string) (*pb.Approval, error) {
	for _, approval := range s.approvals {
		if approval.Id == id && approval.Namespace == orDefault(namespace) {
			return approval, nil
		}
	}
	return nil, refusal(codes.NotFound, "APPROVAL_NOT_FOUND")
}

// setState moves an approval to a state after pending, in which no approver is missing.
func setState(approval *pb.Approval, state pb.ApprovalState) {
	approval.State = state
	approval.DisplayHints = &pb.DisplayHints{}
}

func isOpen(approval *pb.Approval) bool {
	return approval.State == pending || approval.State == approved
}

func isDuplicate(a, b *pb.Approval) bool {
	return a.Namespace == b.Namespace && a.RequestHash == b.RequestHash
}

func wrongState(reason string, approval *pb.Approval) error {
	metadata := map[string]string{"state": strings.TrimPrefix(approval.State.String(), "APPROVAL_STATE_")}
	if reason == "NOT_APPROVED" && approval.Cancellation != nil {
		metadata["cause"] = strings.TrimPrefix(approval.Cancellation.Cause.String(), "CANCELLATION_CAUSE_")
	}
	return errorWithInfo(codes.FailedPrecondition, reason, &errdetails.ErrorInfo{Reason: reason, Metadata: metadata})
}
