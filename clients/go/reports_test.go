package approvals_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"example.com/approvals"
	"example.com/approvals/approvalstest"
	pb "example.com/approvals/approvalsv1"
)

func gated(gate *approvals.Gate, handler http.HandlerFunc) http.Handler {
	return approvals.Middleware(gate, func(*http.Request) (approvals.Operation, error) { return operation("w1"), nil })(handler)
}

func TestMiddlewareReportsOnlyAResultThatItKnows(t *testing.T) {
	writeBody := func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "deleted") }
	failInTrailers := func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusOK)
		w.Header().Set(http.TrailerPrefix+"Grpc-Status", "13")
	}
	failAfterTheHeaders := func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "progress")
		http.Error(w, "the disk is full", http.StatusInternalServerError)
	}
	notFoundAfterAFlush := func(w http.ResponseWriter, r *http.Request) {
		w.(http.Flusher).Flush()
		http.NotFound(w, r)
	}
	acceptAfterAFlush := func(w http.ResponseWriter, _ *http.Request) {
		w.(http.Flusher).Flush()
		w.WriteHeader(http.StatusAccepted)
		fmt.Fprint(w, "queued")
	}
	succeedAfterARefusal := func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "the handler forgets to return here", http.StatusBadRequest)
		w.WriteHeader(http.StatusOK)
	}
	failAfterAccepting := func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusAccepted)
		http.Error(w, "the queue is full", http.StatusInternalServerError)
	}
	for name, c := range map[string]struct {
		contentType string
		handler     http.HandlerFunc
		result      approvals.OperationResult
	}{
		"only a body":    {"application/json", writeBody, approvals.Succeeded},
		"not found":      {"application/json", http.NotFound, approvals.Failed},
		"error in echo":  {"", func(http.ResponseWriter, *http.Request) {}, approvals.Unknown},
		"cancelled":      {"", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(499) }, approvals.Unknown},
		"late error":     {"", failAfterTheHeaders, approvals.Unknown},
		"late 404":       {"", notFoundAfterAFlush, approvals.Unknown},
		"late 202":       {"", acceptAfterAFlush, approvals.Unknown},
		"200 after 400":  {"", succeedAfterARefusal, approvals.Unknown},
		"500 after 202":  {"", failAfterAccepting, approvals.Unknown},
		"gRPC":           {"application/grpc", failInTrailers, approvals.Unknown},
		"gRPC-Web":       {"Application/GRPC-Web+proto", writeBody, approvals.Unknown},
		"Connect stream": {"application/connect+json", writeBody, approvals.Unknown},
	} {
		t.Run(name, func(t *testing.T) {
			fake := approvalstest.New(t)
			fake.Approve(pendingID(t, fake.Gate, "w1"))
			request := httptest.NewRequest(http.MethodPost, "/", nil)
			request.Header.Set("Content-Type", c.contentType)
			gated(fake.Gate, c.handler).ServeHTTP(httptest.NewRecorder(), request)
			// The report has hardly started, so this also tests that Close waits for it.
			fake.Gate.Close()
			equal(t, approvals.OperationResult(fake.Approvals()[0].Result), c.result)
		})
	}
}

func TestSuccessNeedsAllOfItsContentLength(t *testing.T) {
	for name, c := range map[string]struct {
		method, body string
		result       approvals.OperationResult
	}{
		"complete": {http.MethodPost, "deleted", approvals.Succeeded},
		"short":    {http.MethodPost, "del", approvals.Unknown},
		"HEAD":     {http.MethodHead, "", approvals.Succeeded},
	} {
		t.Run(name, func(t *testing.T) {
			fake := approvalstest.New(t)
			fake.Approve(pendingID(t, fake.Gate, "w1"))

			gated(fake.Gate, func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("Content-Length", "7")
				fmt.Fprint(w, c.body)
			}).ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(c.method, "/", nil))
			fake.Gate.Close()

			equal(t, approvals.OperationResult(fake.Approvals()[0].Result), c.result)
		})
	}
}

func TestHandlerThatGivesUpOnItsResponseIsUnknown(t *testing.T) {
	for name, handler := range map[string]func(http.ResponseWriter){
		"a write fails": func(w http.ResponseWriter) {
			for {
				if _, err := io.WriteString(w, "progress"); err != nil {
					return
				}
			}
		},
		"a flush fails": func(w http.ResponseWriter) {
			for http.NewResponseController(w).Flush() == nil {
				// This fits into the buffer, so only the flush can fail.
				fmt.Fprint(w, "progress")
			}
		},
		"CloseNotify fires": func(w http.ResponseWriter) {
			<-w.(http.CloseNotifier).CloseNotify()
		},
	} {
		t.Run(name, func(t *testing.T) {
			fake := approvalstest.New(t)
			fake.Approve(pendingID(t, fake.Gate, "w1"))
			server := httptest.NewServer(gated(fake.Gate, func(w http.ResponseWriter, _ *http.Request) {
				fmt.Fprint(w, "started")
				w.(http.Flusher).Flush()
				handler(w)
			}))

			must(server.Client().Get(server.URL)).Body.Close()
			server.Close()
			fake.Gate.Close()

			equal(t, approvals.OperationResult(fake.Approvals()[0].Result), approvals.Unknown)
		})
	}
}

func TestCloseEndsCallsAtOnceAndWaitsFiveSecondsForReports(t *testing.T) {
	for _, latency := range []time.Duration{time.Second, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			slowServer := func(ctx context.Context, _ string, _, _ any, _ *grpc.ClientConn, _ grpc.UnaryInvoker, _ ...grpc.CallOption) error {
				select {
				case <-time.After(latency):
					return nil
				case <-ctx.Done():
					return ctx.Err()
				}
			}
			gate := gateWith(t, approvals.Config{
				Endpoints: []string{"http://127.0.0.1:1"}, Deadline: time.Hour,
				DialOptions: []grpc.DialOption{grpc.WithUnaryInterceptor(slowServer)},
			})
			user := gate.WithToken(approvals.StaticToken("token"))
			var callErr, reportErr error
			go func() { _, callErr = user.GetPolicy(ctx) }()
			go func() { reportErr = user.Call(ctx, &pb.ReportResultRequest{}, &pb.ReportResultResponse{}) }()
			synctest.Wait()

			started := time.Now()
			gate.Close()
			synctest.Wait()
			equal(t, time.Since(started), min(latency, 5*time.Second))
			errorOfType[*approvals.Unavailable](t, callErr)
			equal(t, reportErr == nil, latency < 5*time.Second)
		})
	}
}

func TestCloseWaitsForAHandlerThatIsStillRunning(t *testing.T) {
	fake := approvalstest.New(t)
	fake.Approve(pendingID(t, fake.Gate, "w1"))
	var closing sync.WaitGroup
	gated(fake.Gate, func(w http.ResponseWriter, _ *http.Request) {
		closing.Go(fake.Gate.Close)
		for errorOf(first(fake.Gate.ListApprovals(ctx, nil))) == nil {
			// Close has not begun yet.
		}
		w.WriteHeader(http.StatusNoContent)
	}).ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", nil))
	closing.Wait()
	equal(t, approvals.OperationResult(fake.Approvals()[0].Result), approvals.Succeeded)
}

func TestCloseWaitsForAPermitThatIsStillRunning(t *testing.T) {
	fake := approvalstest.New(t)
	fake.Approve(pendingID(t, fake.Gate, "w1"))
	var closing sync.WaitGroup
	err := must(fake.Gate.Require(ctx, operation("w1"))).Run(ctx, func() error {
		closing.Go(fake.Gate.Close)
		for errorOf(first(fake.Gate.ListApprovals(ctx, nil))) == nil {
			// Close has not begun yet.
		}
		return nil
	})
	equal(t, err, nil)
	closing.Wait()
	equal(t, approvals.OperationResult(fake.Approvals()[0].Result), approvals.Succeeded)
}
