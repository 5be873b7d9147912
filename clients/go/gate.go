// Package approvals executes a destructive operation only after a person has approved it.
package approvals

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	pb "example.com/approvals/approvalsv1"
)

// A busy server ignores Wait. A pending call still takes this long, so that a loop cannot spin.
const minWait = time.Second

// Gate guards operations. One Gate per process is enough.
type Gate struct {
	servers *servers
}

// NewGate returns a gate to the servers of one authority. It fails if a setting is invalid.
func NewGate(config Config) (*Gate, error) {
	servers, err := newServers(config)
	if err != nil {
		return nil, fmt.Errorf("approvals: %w", err)
	}
	return &Gate{servers}, nil
}

// Close ends the calls and subscriptions of this gate and of those made from it by WithToken. It
// waits up to five seconds for running operations to report their results, and then closes the
// connections. Later calls fail with *Unavailable, so shut down your own server first.
//
// Closing a gate from WithToken returns at once. The original gate stays open, and sends the reports.
func (g *Gate) Close() {
	g.servers.close()
}

// PrepareApproval requests approval for an operation that you want to execute later. This alone
// never permits the operation: call Require with the approval's ID first. The response has no
// approval if none is needed, and you must then call Require without an ID.
//
// A denial is not an error here, so check the approval's State. A denied approval may be another
// user's, so pass on only the approver's reason.
func (g *Gate) PrepareApproval(ctx context.Context, operation Operation) (*pb.PrepareApprovalResponse, error) {
	validated, hash, err := requestFor(operation)
	if err != nil {
		return nil, err
	}
	request := &pb.PrepareApprovalRequest{
		Namespace: validated.Namespace, WorkspaceId: validated.WorkspaceId, Action: validated.Action, Reason: validated.Reason,
		Context: validated.Context, OnBehalfOf: validated.OnBehalfOf,
	}
	response := &pb.PrepareApprovalResponse{}
	if err := g.Call(ctx, request, response); err != nil {
		return nil, err
	}
	if approval := response.GetApproval(); approval != nil && !matchesOperation(validated, hash, approval) {
		return nil, &InvalidResponse{"its approval is for another operation"}
	}
	return response, nil
}

// RequireOption is an option of Require.
type RequireOption func(*pb.RequireApprovalRequest) error

// WithApprovalID consumes only this approval, and never creates a new request. Use it after a
// pause. If the approval was denied, the error is *Denied. If it is closed for another reason, the
// error is *Refused with its State. An empty ID is invalid.
func WithApprovalID(id string) RequireOption {
	return func(request *pb.RequireApprovalRequest) error {
		if id == "" {
			return invalidOperation("the approval ID is empty")
		}
		request.ApprovalId = id
		return nil
	}
}

// WithIdempotencyKey uses your own key, of 1 to 128 bytes, so that a worker that crashed can get
// its permit again. That works until the result is reported, for at most 10 minutes. A key is
// invalid without WithApprovalID.
//
// Two calls with one key are both permitted, so hold a lock while you call and execute, and check
// Permit.Replayed. Generate the key randomly, and never take it from an agent.
func WithIdempotencyKey(key string) RequireOption {
	return func(request *pb.RequireApprovalRequest) error {
		if key == "" {
			return invalidOperation("the idempotency key is empty")
		}
		request.IdempotencyKey = key
		return nil
	}
}

// Require returns no error if the operation may be executed now, once. After any error, such as
// *Pending, *Denied, *Refused or *Unavailable, the operation must not be executed.
//
// Each call is a new attempt with its own idempotency key. If a response is lost, it retries with
// the same key. If the context is cancelled meanwhile, the approval may be consumed even though
// nothing was executed.
func (g *Gate) Require(ctx context.Context, operation Operation, options ...RequireOption) (*Permit, error) {
	return g.require(ctx, operation, callOptions{wait: g.servers.config.Wait}, options...)
}

func (g *Gate) require(ctx context.Context, operation Operation, call callOptions, options ...RequireOption) (*Permit, error) {
	request, hash, err := requestFor(operation)
	if err != nil {
		return nil, err
	}
	for _, option := range options {
		if err := option(request); err != nil {
			return nil, err
		}
	}
	if request.IdempotencyKey == "" {
		request.IdempotencyKey = rand.Text()
	} else if request.ApprovalId == "" {
		return nil, invalidOperation("WithIdempotencyKey needs WithApprovalID")
	}

	message := func(wait time.Duration) proto.Message {
		request.Wait = nil
		if wait > 0 {
			request.Wait = durationpb.New(wait)
		}
		return request
	}
	response := &pb.RequireApprovalResponse{}
	pauseEnd := time.Now().Add(min(call.wait, minWait))
	if err := g.servers.call(ctx, call, message, response); err != nil {
		return nil, err
	}
	if response.GetOutcome() == pb.Outcome_OUTCOME_PENDING {
		select {
		case <-time.After(time.Until(pauseEnd)):
		case <-ctx.Done():
		}
	}

	approval, err := validateResponse(request, hash, response)
	if err != nil {
		return nil, err
	}
	if operation.Context != nil {
		// The caller's values may have changed during the wait.
		operation.Context = request.GetContext().AsMap()
	}
	return &Permit{gate: g, Operation: operation, Approval: approval, Replayed: response.GetReplayed()}, nil
}

// Call makes any API call, chosen by the message types, and fills in response. Every stable RPC
// also has its own method. Errors are *InvalidOperation, *Refused, *Unauthenticated or *Unavailable.
//
// It retries temporary errors. An attempt that got no response may still have succeeded.
func (g *Gate) Call(ctx context.Context, request, response proto.Message) error {
	return g.servers.call(ctx, callOptions{}, func(time.Duration) proto.Message { return request }, response)
}

// Permit is the permission to execute one operation, once.
type Permit struct {
	gate *Gate
	// Operation is the operation to execute. Its Context is a copy of the JSON that was sent, so a
	// number is a float64, a slice is a []any, and a struct is a map[string]any.
	Operation Operation
	// Approval is the approval that was used. It is nil if the policy requires none.
	Approval *pb.Approval
	// Replayed is true if the authority had already permitted this idempotency key. With your own
	// key, the operation may then have run before. Otherwise a response was merely lost.
	Replayed bool
	started  atomic.Bool
	reported atomic.Bool
}

// OperationResult is the result of an operation.
type OperationResult pb.OperationResult

const (
	// Succeeded means that the operation succeeded.
	Succeeded = OperationResult(pb.OperationResult_OPERATION_RESULT_SUCCEEDED)
	// Failed means that the operation failed. It may still have had effects.
	Failed = OperationResult(pb.OperationResult_OPERATION_RESULT_FAILED)
	// Unknown means that the result is unknown.
	Unknown = OperationResult(pb.OperationResult_OPERATION_RESULT_UNKNOWN)
)

// report is a result with its evidence. The detail never quotes an error, which can hold secrets.
type report struct {
	result OperationResult
	detail string
}

// Run executes the operation and reports that it succeeded. It returns the error of execute. After
// an error such as a timeout the operation may have taken effect, so the result is then Unknown. If
// you know that it failed, call Report in execute. If you only queue a job or start a goroutine,
// let that call Report instead of using Run.
//
// Any report invalidates the idempotency key. So a worker that retries with WithIdempotencyKey must
// not use Run: it commits its change, and then calls Report.
//
// A permit works once. After Run or Report, Run executes nothing and returns *Refused with the
// State "CONSUMED".
func (p *Permit) Run(ctx context.Context, execute func() error) error {
	if p.started.Swap(true) || p.reported.Load() {
		return &Refused{Reason: "NOT_APPROVED", State: "CONSUMED", message: "this permit was already used"}
	}

	var err error
	p.executeAndReport(ctx, func() report {
		if err = execute(); err != nil {
			return report{Unknown, "the function returned an error"}
		}
		return report{Succeeded, "the function returned no error"}
	})
	return err
}

func (p *Permit) executeAndReport(ctx context.Context, execute func() report) {
	if p.needsReport() {
		p.gate.servers.reports.add(1)
		defer p.gate.servers.reports.add(-1)
	}

	outcome := report{Unknown, "the function panicked"}
	defer func() { p.tryReport(ctx, outcome) }()
	outcome = execute()
}

func (p *Permit) needsReport() bool {
	// A permit that a test has built itself has no gate.
	return p.Approval != nil && p.gate != nil
}

// Report reports the operation's result. The operation has already run, so just log any error.
func (p *Permit) Report(ctx context.Context, result OperationResult) error {
	return p.send(ctx, report{result: result})
}

func (p *Permit) send(ctx context.Context, outcome report) error {
	p.reported.Store(true)
	if !p.needsReport() {
		return nil
	}
	request := &pb.ReportResultRequest{
		Namespace: p.Approval.GetNamespace(), ApprovalId: p.Approval.GetId(),
		Result: pb.OperationResult(outcome.result), Detail: outcome.detail,
	}
	return p.gate.Call(ctx, request, &pb.ReportResultResponse{})
}

// tryReport reports a result unless the operation already has. It does so even if the context is
// done, and logs any error.
func (p *Permit) tryReport(ctx context.Context, outcome report) {
	if p.reported.Load() {
		return
	}
	if err := p.send(context.WithoutCancel(ctx), outcome); err != nil {
		slog.WarnContext(ctx, "cannot report the result of an operation", "error", err)
	}
}
