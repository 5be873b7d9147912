package approvals

import (
	"errors"
	"fmt"
	"slices"
	"time"

	pb "example.com/approvals/approvalsv1"
)

// ApprovalError is any error of a call to the authority, including outages and wrong tokens. Tell
// the requester about *Pending and *Denied, and treat the rest like your other errors.
type ApprovalError interface {
	error
	approvalError()
}

func (*Pending) approvalError()           {}
func (*Denied) approvalError()            {}
func (*InvalidOperation) approvalError()  {}
func (*Refused) approvalError()           {}
func (*Unauthenticated) approvalError()   {}
func (*Unavailable) approvalError()       {}
func (*InvalidResponse) approvalError()   {}
func (*SubscriptionError) approvalError() {}

// Pending is the error returned while approvers decide. Retry the same operation later.
type Pending struct {
	Approval *pb.Approval
	// URL is its page in the inbox, or empty if the authority has no inbox. It grants no access.
	URL string
	// BlockedReason says why it cannot be approved, such as too few approvers. It is empty if the
	// authority knows of no obstacle.
	BlockedReason string
}

func (p *Pending) Error() string {
	return p.message(adviceWithWithdrawal)
}

// RequestedChange returns the approver's words, if they asked for a change to the request that this
// one repeats.
func (p *Pending) RequestedChange() string {
	if !p.Approval.GetPreviousChangeRequested() {
		return ""
	}
	return p.Approval.GetPreviousDenialReason()
}

// message has this advice about any question.
func (p *Pending) message(advice string) string {
	message := fmt.Sprintf("approval %s is pending", p.Approval.GetId())
	if p.URL != "" {
		message += fmt.Sprintf(" (approvers decide at %s)", p.URL)
	}
	if question := p.RequestedChange(); question != "" {
		return message + ". " + askedForChange(p.Approval, question, advice)
	}
	if reason := p.Approval.GetPreviousDenialReason(); reason != "" {
		return fmt.Sprintf("%s. %s denied the previous request: %q.", message, author(p.Approval), reason)
	}
	return message
}

// What to do after an approver has asked for a change. clients/conformance has the wording.
const (
	// For the sender of an HTTP or gRPC request, who cannot withdraw, and after a denial.
	adviceWithoutWithdrawal = "Change the call, or do what they asked before you repeat it."
	adviceWithWithdrawal    = "Change the call, do what they asked, or withdraw the request."
)

func askedForChange(approval *pb.Approval, question, advice string) string {
	return fmt.Sprintf("%s asked for a change: %q. %s", author(approval), question, advice)
}

func author(approval *pb.Approval) string {
	if isFromProgram(approval) {
		return "A program"
	}
	return "An approver"
}

// isFromProgram reports whether a reviewer denied this request, or the one that it repeats.
func isFromProgram(approval *pb.Approval) bool {
	return approval.GetPreviousDenialByReviewer() || slices.ContainsFunc(approval.GetVerdicts(), (*pb.Verdict).GetByReviewer)
}

// Denied is the error after an approver denied the request.
type Denied struct {
	// The denied approval. Another user may have requested it.
	Approval *pb.Approval
	// How long the same request stays denied.
	RetryAfter time.Duration
}

func (d *Denied) Error() string {
	if question := d.RequestedChange(); question != "" {
		return fmt.Sprintf("approval %s was sent back. %s", d.Approval.GetId(), askedForChange(d.Approval, question, adviceWithoutWithdrawal))
	}
	if isFromProgram(d.Approval) {
		return fmt.Sprintf("approval %s was denied by a program: %s", d.Approval.GetId(), d.Reason())
	}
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

// RequestedChange returns the same reason, if the approver only asked for a change.
func (d *Denied) RequestedChange() string {
	if !d.Approval.GetChangeRequested() {
		return ""
	}
	return d.Reason()
}

// InvalidOperation is the error for an invalid operation or request.
type InvalidOperation struct {
	// Reason is the authority's ErrorReason, such as "WORKSPACE_CYCLE". It is empty if the client
	// found the problem.
	Reason  string
	message string
}

func (i *InvalidOperation) Error() string {
	return i.message
}

func invalidOperation(format string, arguments ...any) error {
	return &InvalidOperation{message: fmt.Sprintf(format, arguments...)}
}

// Refused is the error after the authority refused the call, for example during an emergency stop.
// A retry fails in the same way until someone removes the cause. The message can contain a stop's
// reason, so show your users only the Reason.
type Refused struct {
	// Reason is the authority's ErrorReason, such as "STOPPED". It is empty if the error has another
	// source, such as a proxy. Decide by the error's type and this reason, never by the message.
	Reason string
	// State is the state of the approval that the call named, such as "CONSUMED", if that caused the
	// error.
	State string
	// CancellationCause says why the state is "CANCELLED": a pb.CancellationCause without its prefix.
	// After "RESTORE", you may make a new request if you know that you have never used this approval.
	CancellationCause string
	message           string
}

func (r *Refused) Error() string {
	return "the authority refused the call: " + r.message
}

// Unauthenticated is the error after the authority rejected this gate's own token or certificate.
// That says nothing about the operation, so keep the work, and retry when the credential is fixed.
type Unauthenticated struct {
	// Reason is "UNAUTHENTICATED", or empty if the error has another source, such as a proxy.
	Reason  string
	message string
}

func (u *Unauthenticated) Error() string {
	return "the authority rejected the credential: " + u.message
}

// Unavailable is the error for an outage: no server answered in time, or the server failed. Retry
// later. The call may have taken effect, for example if the reason is "OUTCOME_UNKNOWN".
type Unavailable struct {
	// Reason is the authority's ErrorReason. It is empty if no server answered.
	Reason  string
	message string
	cause   error
}

func (u *Unavailable) Error() string {
	return "the authority is unavailable: " + u.message
}

// Is lets errors.Is find the error of your context or token source, if that ended the call. There
// is no Unwrap, because errors.As could then mistake a token source's error for a refusal.
func (u *Unavailable) Is(target error) bool {
	return errors.Is(u.cause, target)
}

// InvalidResponse is the error for a response that contradicts the request or violates the API.
type InvalidResponse struct {
	message string
}

func (i *InvalidResponse) Error() string {
	return "the authority's response is invalid: " + i.message
}
