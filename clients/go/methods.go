package approvals

import (
	"context"

	"google.golang.org/protobuf/proto"

	pb "example.com/approvals/approvalsv1"
)

// ShownApproval identifies the request that an approver saw. Make it with Shown, or from the fields
// that their browser sends back. Never fetch the approval again to fill it in.
type ShownApproval struct {
	// Namespace may be empty, which means "default".
	Namespace string
	ID        string
	// RequestHash is required to approve.
	RequestHash string
	// LastRunID is the ID of Series.LastRun, if any. It is required to approve a stale request.
	LastRunID string
}

// Shown identifies the approval that you showed to an approver.
func Shown(approval *pb.Approval) ShownApproval {
	return ShownApproval{approval.GetNamespace(), approval.GetId(), approval.GetRequestHash(), approval.GetSeries().GetLastRun().GetId()}
}

// The values of Verdict.Decision.
const (
	Approve = pb.Decision_DECISION_APPROVE
	Deny    = pb.Decision_DECISION_DENY
)

// Verdict is one approver's decision to approve or deny.
type Verdict struct {
	Decision pb.Decision
	// Reason is required to deny. It has at most 2,000 characters.
	Reason string
	// AllowRetry denies without a cooldown, so that the requester can ask again at once.
	AllowRetry bool
}

// Decide records the caller's verdict, so use the approver's token: see WithToken. The returned
// approval is still pending if it needs more approvers.
//
// Approving without a hash is an *InvalidOperation. The reasons of a refusal include
// NOT_AN_APPROVER, SELF_APPROVAL, NOT_PENDING and HASH_MISMATCH. After APPROVAL_STALE, show the
// request again.
func (g *Gate) Decide(ctx context.Context, shown ShownApproval, verdict Verdict) (*pb.Approval, error) {
	if verdict.Decision != Deny && shown.RequestHash == "" {
		return nil, invalidOperation("RequestHash is empty: pass the hash that the approver was shown")
	}
	request := &pb.DecideRequest{
		Namespace: shown.Namespace, ApprovalId: shown.ID, RequestHash: shown.RequestHash, LastRunId: shown.LastRunID,
		Decision: verdict.Decision, Reason: verdict.Reason, AllowRetry: verdict.AllowRetry,
	}
	return g.callForApproval(ctx, request, &pb.DecideResponse{})
}

// GetApproval returns an approval in its current state. It is refused with APPROVAL_NOT_FOUND if
// the approval does not exist, or the caller may not see it.
func (g *Gate) GetApproval(ctx context.Context, request *pb.GetApprovalRequest) (*pb.Approval, error) {
	return g.callForApproval(ctx, request, &pb.GetApprovalResponse{})
}

// WithdrawApproval withdraws a pending request or an unused approval. Only the principal that
// requested it can. It is refused with NOT_PENDING if it was closed in another way.
func (g *Gate) WithdrawApproval(ctx context.Context, request *pb.WithdrawApprovalRequest) (*pb.Approval, error) {
	return g.callForApproval(ctx, request, &pb.WithdrawApprovalResponse{})
}

// RevokeApproval revokes a pending or approved request. It needs the approver role and a reason, and
// is refused with NOT_APPROVED if the request was closed in another way.
func (g *Gate) RevokeApproval(ctx context.Context, request *pb.RevokeApprovalRequest) (*pb.Approval, error) {
	return g.callForApproval(ctx, request, &pb.RevokeApprovalResponse{})
}

// LiftDenial ends the cooldown of a mistaken denial. It needs the approver role and a reason, and
// is refused with NOT_DENIED if the request was not denied.
func (g *Gate) LiftDenial(ctx context.Context, request *pb.LiftDenialRequest) (*pb.Approval, error) {
	return g.callForApproval(ctx, request, &pb.LiftDenialResponse{})
}

// ReportResult records an operation's result without its Permit, or corrects an unknown result
// once. The reasons of a refusal include NOT_CONSUMED and RESULT_RECORDED.
func (g *Gate) ReportResult(ctx context.Context, request *pb.ReportResultRequest) (*pb.Approval, error) {
	return g.callForApproval(ctx, request, &pb.ReportResultResponse{})
}

// Stop blocks all matching operations until Resume, and cancels their open approvals. The caller
// must approve all actions there. Show the response's Warning to the user. After LOG_LOCKED, the
// stop may still take effect. After TOO_MANY_STOPS, resume some stops or stop a larger scope.
func (g *Gate) Stop(ctx context.Context, request *pb.StopRequest) (*pb.StopResponse, error) {
	response := &pb.StopResponse{}
	if err := g.Call(ctx, request, response); err != nil {
		return nil, err
	}
	return response, nil
}

// Resume ends a stop. The approvals that it cancelled stay cancelled. The reasons of a refusal
// include STOP_NOT_FOUND, and OWN_STOP if the stop applies to the caller.
func (g *Gate) Resume(ctx context.Context, request *pb.ResumeRequest) error {
	return g.Call(ctx, request, &pb.ResumeResponse{})
}

// GetPolicy returns the gated actions, with the details needed to request and display them.
func (g *Gate) GetPolicy(ctx context.Context) (*pb.GetPolicyResponse, error) {
	response := &pb.GetPolicyResponse{}
	if err := g.Call(ctx, &pb.GetPolicyRequest{}, response); err != nil {
		return nil, err
	}
	return response, nil
}

// GetStatus returns the caller's identity and roles, its pending count, and up to ten active stops.
func (g *Gate) GetStatus(ctx context.Context, request *pb.GetStatusRequest) (*pb.GetStatusResponse, error) {
	response := &pb.GetStatusResponse{}
	if err := g.Call(ctx, request, response); err != nil {
		return nil, err
	}
	return response, nil
}

// Root is the ParentId for a workspace without a parent in PutWorkspace. It is never a valid ID.
const Root = "\x01"

// PutWorkspace creates, renames, moves or revives a workspace, and returns it as stored. It needs
// the admin role. A move or a change of tags cancels the subtree's open approvals.
//
// It replaces the parent and the name, so even a rename needs a ParentId, or Root. Nil Tags keeps
// the tags, and Tags without names removes them. The reasons of an error include PARENT_NOT_FOUND,
// WORKSPACE_DELETED and WORKSPACE_CYCLE.
func (g *Gate) PutWorkspace(ctx context.Context, workspace *pb.Workspace) (*pb.Workspace, error) {
	switch workspace.GetParentId() {
	case "":
		return nil, invalidOperation("ParentId is empty: set it to the parent, or to Root")
	case Root:
		workspace = proto.CloneOf(workspace)
		workspace.ParentId = ""
	}
	response := &pb.PutWorkspaceResponse{}
	if err := g.Call(ctx, &pb.PutWorkspaceRequest{Workspace: workspace}, response); err != nil {
		return nil, err
	}
	if response.Workspace == nil {
		return nil, &InvalidResponse{"it has no workspace"}
	}
	return response.Workspace, nil
}

// DeleteWorkspace deletes a workspace, and cancels its open approvals. It then refuses new
// requests, so call this last. It needs the admin role, and also succeeds for an unknown or deleted
// ID. Without Force, a parent is refused with WORKSPACE_HAS_CHILDREN.
func (g *Gate) DeleteWorkspace(ctx context.Context, request *pb.DeleteWorkspaceRequest) error {
	return g.Call(ctx, request, &pb.DeleteWorkspaceResponse{})
}

type approvalResponse interface {
	proto.Message
	GetApproval() *pb.Approval
}

func (g *Gate) callForApproval(ctx context.Context, request proto.Message, response approvalResponse) (*pb.Approval, error) {
	if err := g.Call(ctx, request, response); err != nil {
		return nil, err
	}
	if response.GetApproval() == nil {
		return nil, &InvalidResponse{"it has no approval"}
	}
	return response.GetApproval(), nil
}
