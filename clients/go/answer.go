package approvals

import pb "example.com/approvals/approvalsv1"

// validateResponse returns the consumed approval, or nil if the policy requires none. Every other
// response is an error.
func validateResponse(request *pb.RequireApprovalRequest, hash string, response *pb.RequireApprovalResponse) (*pb.Approval, error) {
	outcome, approval := response.GetOutcome(), response.GetApproval()
	if approval == nil {
		if outcome == pb.Outcome_OUTCOME_NOT_REQUIRED {
			return nil, nil
		}
		return nil, &InvalidResponse{"it has no approval"}
	}
	if !matchesOperation(request, hash, approval) {
		return nil, &InvalidResponse{"its approval is for another operation"}
	}

	switch outcome {
	case pb.Outcome_OUTCOME_PENDING:
		return nil, &Pending{approval, response.GetUrl(), response.GetBlockedReason()}
	case pb.Outcome_OUTCOME_DENIED:
		return nil, &Denied{approval, response.GetRetryAfter().AsDuration()}
	case pb.Outcome_OUTCOME_APPROVED:
		if id := request.GetApprovalId(); id != "" && id != approval.GetId() {
			return nil, &InvalidResponse{"its approval is not the requested one"}
		}
		if approval.GetState() != pb.ApprovalState_APPROVAL_STATE_CONSUMED {
			return nil, &InvalidResponse{"its approval was not consumed"}
		}
		// Anyone who requests the same operation sees its denial, but only the requester sees a
		// permission.
		if approval.GetOnBehalfOf() != request.GetOnBehalfOf() {
			return nil, &InvalidResponse{"its approval was requested on behalf of someone else"}
		}
		return approval, nil
	}
	return nil, &InvalidResponse{"its outcome is unknown, or includes an approval although none is required"}
}

// matchesOperation reports whether an approval is for a request's operation.
func matchesOperation(request *pb.RequireApprovalRequest, hash string, approval *pb.Approval) bool {
	return approval.GetId() != "" &&
		approval.GetNamespace() == request.GetNamespace() &&
		approval.GetWorkspaceId() == request.GetWorkspaceId() &&
		approval.GetAction() == request.GetAction() &&
		approval.GetRequestHash() == hash
}
