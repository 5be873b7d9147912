package approvals

import pb "example.com/approvals/approvalsv1"

// read checks the authority's answer. It returns the consumed approval, or nil if the policy
// requires none. Every other answer is an error.
func read(asked *pb.RequireApprovalRequest, hash string, answer *pb.RequireApprovalResponse) (*pb.Approval, error) {
	outcome, approval := answer.GetOutcome(), answer.GetApproval()
	if approval == nil {
		if outcome == pb.Outcome_OUTCOME_NOT_REQUIRED {
			return nil, nil
		}
		return nil, untrue("it has no approval")
	}
	if !isAbout(asked, hash, approval) {
		return nil, untrue("its approval is for another operation")
	}
	switch outcome {
	case pb.Outcome_OUTCOME_PENDING:
		return nil, &Pending{approval}
	case pb.Outcome_OUTCOME_DENIED:
		return nil, &Denied{approval, answer.GetRetryAfter().AsDuration()}
	case pb.Outcome_OUTCOME_APPROVED:
		if named := asked.GetApprovalId(); named != "" && named != approval.GetId() {
			return nil, untrue("its approval is not the requested one")
		}
		if approval.GetState() != pb.ApprovalState_APPROVAL_STATE_CONSUMED {
			return nil, untrue("its approval was not consumed")
		}
		// Anyone who requests the same operation sees its denial, but only the requester sees a
		// permission.
		if approval.GetOnBehalfOf() != asked.GetOnBehalfOf() {
			return nil, untrue("its approval was requested on behalf of someone else")
		}
		return approval, nil
	}
	return nil, untrue("its outcome is unknown, or includes an approval although none is required")
}

// isAbout reports whether an approval is for a request's operation.
func isAbout(asked *pb.RequireApprovalRequest, hash string, approval *pb.Approval) bool {
	return approval.GetId() != "" &&
		approval.GetNamespace() == asked.GetNamespace() &&
		approval.GetWorkspaceId() == asked.GetWorkspaceId() &&
		approval.GetAction() == asked.GetAction() &&
		approval.GetRequestHash() == hash
}

func untrue(why string) error {
	return unavailable(Untrue, "the authority's response is invalid: %s", why)
}
