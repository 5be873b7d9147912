package approvals

import pb "example.com/approvals/approvalsv1"

// Operation is an operation that may need approval. The approval covers exactly these values,
// except the reason. It keeps its hash if you store it with encoding/json.
type Operation struct {
	WorkspaceID string
	Action      string
	// OnBehalfOf is the requesting user, under the name that they would approve with, or Nobody.
	// Each user needs their own approval, and cannot approve it themselves.
	OnBehalfOf string
	// Context holds the parameters that decide what the operation does, as JSON.
	Context Context
	// Reason tells approvers why the operation is wanted.
	Reason string
	// Namespace is the tenant, if the authority serves several.
	Namespace string
}

// Nobody replaces a user when the backend acts for itself. It is never a valid user name, and
// net/http refuses it in a header. Unlike a NUL, it can be stored in PostgreSQL.
const Nobody = "\x01"

// requestFor returns the request for an operation, without an idempotency key, and its hash.
func requestFor(operation Operation) (*pb.RequireApprovalRequest, string, error) {
	request := &pb.RequireApprovalRequest{
		Namespace:   operation.Namespace,
		WorkspaceId: operation.WorkspaceID,
		Action:      operation.Action,
		OnBehalfOf:  operation.OnBehalfOf,
		Reason:      operation.Reason,
	}
	if request.Namespace == "" {
		request.Namespace = "default"
	}
	switch operation.OnBehalfOf {
	case "":
		return nil, "", invalidOperation("OnBehalfOf is empty: set it to the user, or to Nobody")
	case Nobody:
		request.OnBehalfOf = ""
	}

	canonical, message, err := encodeContext(operation.Context)
	if err != nil {
		return nil, "", invalidOperation("the context %v", err)
	}
	request.Context = message
	return request, hash(request.WorkspaceId, request.Action, canonical), nil
}
