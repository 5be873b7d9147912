package approvals_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"example.com/approvals"
	"example.com/approvals/approvalstest"
	pb "example.com/approvals/approvalsv1"
)

// How long a distantAuthority's answer travels.
const answerLatency = 100 * time.Millisecond

// distantAuthority has one approval, and runs on the clock of synctest.
type distantAuthority struct {
	gate *approvals.Gate
	// approvalTime is when the approval is given.
	approvalTime time.Time
	// failures is the number of calls that fail before one succeeds.
	failures   int
	isConsumed bool
	result     approvals.OperationResult

	pending, consumed *pb.Approval
}

// withDistantAuthority runs a test whose approval has already been given, with a gate that waits.
func withDistantAuthority(t *testing.T, test func(*testing.T, *distantAuthority)) {
	fake := approvalstest.New(t)
	id := pendingID(t, fake.Gate, "w1")
	authority := &distantAuthority{pending: fake.Approvals()[0]}
	fake.Approve(id)
	authority.consumed = must(fake.Gate.Require(ctx, operation("w1"))).Approval

	synctest.Test(t, func(t *testing.T) {
		authority.approvalTime = time.Now()
		authority.gate = gateWith(t, approvals.Config{
			Endpoints: []string{"http://127.0.0.1:1"}, Wait: time.Minute, Deadline: time.Hour,
			DialOptions: []grpc.DialOption{grpc.WithUnaryInterceptor(authority.answer)},
		})
		test(t, authority)
	})
}

func (a *distantAuthority) answer(
	ctx context.Context, _ string, request, response any, _ *grpc.ClientConn, _ grpc.UnaryInvoker, _ ...grpc.CallOption,
) error {
	if report, ok := request.(*pb.ReportResultRequest); ok {
		a.result = approvals.OperationResult(report.Result)
		return nil
	}
	if a.failures > 0 {
		a.failures--
		return status.Error(codes.Unavailable, "the server is restarting")
	}

	wait := request.(*pb.RequireApprovalRequest).GetWait().AsDuration()
	if err := sleepInCall(ctx, min(wait, time.Until(a.approvalTime))); err != nil {
		return err
	}

	answer := &pb.RequireApprovalResponse{Outcome: pb.Outcome_OUTCOME_PENDING, Approval: a.pending}
	if !time.Now().Before(a.approvalTime) {
		a.isConsumed = true
		answer = &pb.RequireApprovalResponse{Outcome: pb.Outcome_OUTCOME_APPROVED, Approval: a.consumed}
	}
	proto.Merge(response.(proto.Message), answer)
	return sleepInCall(ctx, answerLatency)
}

func sleepInCall(ctx context.Context, delay time.Duration) error {
	select {
	case <-time.After(delay):
	case <-ctx.Done():
	}
	return status.FromContextError(ctx.Err()).Err()
}

// serveAndClose handles one request, and waits for everything that it has started.
func (a *distantAuthority) serveAndClose(ctx context.Context, handler http.Handler) {
	handler.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, http.MethodDelete, "/", nil))
	time.Sleep(time.Hour)
	a.gate.Close()
}

func disconnectAfter(delay time.Duration) context.Context {
	connected, disconnect := context.WithCancel(ctx)
	time.AfterFunc(delay, disconnect)
	return connected
}

func respondNoContent(w http.ResponseWriter, _ *http.Request) {
	w.WriteHeader(http.StatusNoContent)
}

func TestDisconnectDoesNotCancelTheCallThatConsumesAnApproval(t *testing.T) {
	withDistantAuthority(t, func(t *testing.T, authority *distantAuthority) {
		authority.serveAndClose(disconnectAfter(answerLatency/2), gated(authority.gate, respondNoContent))

		equal(t, authority.result, approvals.Succeeded)
	})
}

func TestDisconnectDoesNotCancelTheInterceptorsFirstCall(t *testing.T) {
	withDistantAuthority(t, func(t *testing.T, authority *distantAuthority) {
		interceptor := approvals.UnaryServerInterceptor(authority.gate, func(context.Context, any, string) (approvals.Operation, error) {
			return operation("w1"), nil
		})

		interceptor(disconnectAfter(answerLatency/2), nil, &grpc.UnaryServerInfo{}, func(context.Context, any) (any, error) {
			return nil, nil
		})

		equal(t, authority.result, approvals.Succeeded)
	})
}

func TestClientThatHasAlreadyLeftConsumesNothing(t *testing.T) {
	withDistantAuthority(t, func(t *testing.T, authority *distantAuthority) {
		disconnected := disconnectAfter(0)
		<-disconnected.Done()

		authority.serveAndClose(disconnected, gated(authority.gate, respondNoContent))

		equal(t, authority.isConsumed, false)
	})
}

func TestDisconnectEndsTheRetries(t *testing.T) {
	withDistantAuthority(t, func(t *testing.T, authority *distantAuthority) {
		authority.failures = 1

		authority.serveAndClose(disconnectAfter(time.Millisecond), gated(authority.gate, respondNoContent))

		equal(t, authority.isConsumed, false)
	})
}

func TestDisconnectEndsTheWaitAndLeavesTheApprovalUnused(t *testing.T) {
	withDistantAuthority(t, func(t *testing.T, authority *distantAuthority) {
		authority.approvalTime = time.Now().Add(10 * time.Second)

		authority.serveAndClose(disconnectAfter(5*time.Second), gated(authority.gate, respondNoContent))

		equal(t, authority.isConsumed, false)
	})
}

func TestHandlerRunsForAClientThatWaitsForTheApproval(t *testing.T) {
	withDistantAuthority(t, func(t *testing.T, authority *distantAuthority) {
		authority.approvalTime = time.Now().Add(10 * time.Second)

		authority.serveAndClose(ctx, gated(authority.gate, respondNoContent))

		equal(t, authority.result, approvals.Succeeded)
	})
}

func TestPermitThatArrivesAfterATimeoutIsReportedAsFailed(t *testing.T) {
	for name, connectedFor := range map[string]time.Duration{"connected": time.Minute, "disconnected": time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			withDistantAuthority(t, func(t *testing.T, authority *distantAuthority) {
				handler := gated(authority.gate, func(http.ResponseWriter, *http.Request) {
					t.Error("the handler ran after the timeout")
				})

				authority.serveAndClose(disconnectAfter(connectedFor), http.TimeoutHandler(handler, answerLatency/2, ""))

				equal(t, authority.result, approvals.Failed)
			})
		})
	}
}
