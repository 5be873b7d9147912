package approvals

import (
	"fmt"
	"time"

	pb "example.com/approvals/approvalsv1"
)

// Pending is the error returned while approvers decide. Retry the same operation later.
type Pending struct {
	Approval *pb.Approval
}

func (p *Pending) Error() string {
	return fmt.Sprintf("approval %s is pending", p.Approval.GetId())
}

// Denied is the error after an approver denied the request.
type Denied struct {
	// The denied approval. Another user may have requested it.
	Approval *pb.Approval
	// How long the same request stays denied.
	RetryAfter time.Duration
}

func (d *Denied) Error() string {
	return fmt.Sprintf("approval %s was denied: %s", d.Approval.GetId(), d.Reason())
}

// Reason returns the approver's reason.
func (d *Denied) Reason() string {
	for _, verdict := range d.Approval.GetVerdicts() {
		if verdict.GetDecision() == pb.Decision_DECISION_DENY {
			return verdict.GetReason()
		}
	}
	return ""
}

// Unavailable is the error returned when there is no valid response from the authority.
type Unavailable struct {
	Fault Fault
	// The authority's ErrorReason. Empty if the error has another source, such as a proxy.
	Reason string
	// The state of the approval that the call named, such as "CONSUMED", if that caused the error.
	// Do not retry the call.
	State   string
	message string
}

func (u *Unavailable) Error() string {
	return u.message
}

// Fault describes why there is no valid response.
type Fault string

const (
	// Invalid means that the operation is invalid.
	Invalid Fault = "invalid"
	// Refused means that the authority refuses the call, and would refuse it again.
	Refused Fault = "refused"
	// Unreachable means that no server answered in time.
	Unreachable Fault = "unreachable"
	// Untrue means that the response contradicts the request or violates the API.
	Untrue Fault = "untrue"
)

func unavailable(fault Fault, format string, arguments ...any) *Unavailable {
	return &Unavailable{Fault: fault, message: fmt.Sprintf(format, arguments...)}
}
