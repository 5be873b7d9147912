package approvals

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"math"
	"net"
	"net/http"
	"strconv"
	"strings"

	pb "example.com/approvals/approvalsv1"
)

// ErrUngated is the error that your function returns for a request that needs no approval.
var ErrUngated = errors.New("no approval is needed")

// The status of a cancelled call, which may have run.
const statusClientClosedRequest = 499

// Follows the status in the detail of a response that broke off.
const incompleteSuffix = ", the response did not complete"

const uncoveredInput = "the request has a query or a body, but the operation sets no context, so an approval would " +
	"not cover them: put the parameters into the context, or set an empty context if the handler ignores them"

type permitKey struct{}

// PermitFrom returns the permit of a request that Middleware or UnaryServerInterceptor has
// permitted, or nil.
func PermitFrom(ctx context.Context) *Permit {
	permit, _ := ctx.Value(permitKey{}).(*Permit)
	return permit
}

// Middleware gates the handlers of an HTTP server. Your function returns the operation for a
// request. If it returns ErrUngated, the request passes through unchanged. Any other error refuses
// it. So does a nil Context if the request has a query or a body, because the approval would not
// cover them. If the handler ignores both, set an empty Context.
//
// Authenticate and authorise before it: otherwise a request that you refuse anyway uses up an
// approval. The handler finishes even if the client disconnects. The status of its response becomes
// the reported result. The result is Unknown if the handler writes nothing, panics or may have
// stopped in the middle of its response, and for gRPC and Connect streams. After a 202, it reports
// nothing, so that the job that you have queued can report.
//
// A disconnect ends the wait for a decision, which leaves the approval unused. It doesn't cancel the
// first call, which may be consuming an earlier approval. That call can outlast the deadline of the
// request's context by half a second. The handler never starts after that deadline, and an approval
// that was consumed too late is reported as Failed.
//
// If an earlier middleware has already responded, it asks nobody and skips the handler. net/http
// does not reveal that, so this needs a ResponseWriter with a Written or BytesWritten method, or a
// cancelled context as with http.TimeoutHandler.
//
// It holds back only the handler that it wraps. It cannot abort a chain of gin handlers, so it
// panics if it gets gin's ResponseWriter. There, use Gate.Require and WriteError.
func Middleware(gate *Gate, operation func(*http.Request) (Operation, error)) func(http.Handler) http.Handler {
	return func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if isGinWriter(w) {
				panic("approvals.Middleware cannot abort gin's handlers: call Gate.Require in the handler, and pass its error to approvals.WriteError")
			}

			resolved, err := operation(r)
			if errors.Is(err, ErrUngated) {
				next.ServeHTTP(w, r)
				return
			}
			if responseStarted(w) {
				return
			}
			if err != nil {
				WriteError(w, invalidOperation("%v", err))
				return
			}
			// The length is -1 if it is unknown.
			if resolved.Context == nil && (r.URL.RawQuery != "" || r.ContentLength != 0) {
				WriteError(w, invalidOperation(uncoveredInput))
				return
			}

			permit, err := gate.requireForHandler(r.Context(), resolved)
			if err != nil {
				WriteError(w, err)
				return
			}

			ctx := context.WithValue(context.WithoutCancel(r.Context()), permitKey{}, permit)
			recorder := &recorder{ResponseWriter: w, isRPC: hasResultInTrailers(r), isHead: r.Method == http.MethodHead}
			// Close waits from here on, because Shutdown doesn't wait for a handler that has timed out.
			gate.servers.reports.add(1)
			defer func() {
				outcome := recorder.outcome(r.Context().Err() != nil)
				go func() {
					defer gate.servers.reports.add(-1)
					if outcome != nil {
						permit.tryReport(ctx, *outcome)
					}
				}()
			}()

			next.ServeHTTP(recorder, r.WithContext(ctx))
			recorder.hasReturned = true
		})
	}
}

// hasResultInTrailers reports whether the request's protocol answers a failure with status 200.
func hasResultInTrailers(r *http.Request) bool {
	contentType := strings.ToLower(r.Header.Get("Content-Type"))
	return strings.HasPrefix(contentType, "application/grpc") || strings.HasPrefix(contentType, "application/connect+")
}

// isGinWriter reports whether w, or a writer that it wraps, is a gin.ResponseWriter.
func isGinWriter(w http.ResponseWriter) bool {
	_, found := findWriter[interface{ WriteHeaderNow() }](w)
	return found
}

// findWriter returns the first writer that is a T, among w and those that it wraps.
func findWriter[T any](w http.ResponseWriter) (T, bool) {
	writer, found := w.(T)
	if wrapper, ok := w.(interface{ Unwrap() http.ResponseWriter }); ok && !found {
		return findWriter[T](wrapper.Unwrap())
	}
	return writer, found
}

// responseStarted reports whether w, or a writer that it wraps, says that it has been written to.
// It ignores Status methods, because many of them return 200 before the first write.
func responseStarted(w http.ResponseWriter) bool {
	if writer, ok := w.(interface{ Written() bool }); ok && writer.Written() {
		return true
	}
	if writer, ok := w.(interface{ BytesWritten() int }); ok && writer.BytesWritten() > 0 {
		return true
	}
	wrapper, ok := w.(interface{ Unwrap() http.ResponseWriter })
	return ok && responseStarted(wrapper.Unwrap())
}

// recorder remembers the status of a response. It has the optional methods of a ResponseWriter,
// because gin panics without them.
type recorder struct {
	http.ResponseWriter
	isRPC          bool
	isHead         bool
	status         int
	bytesWritten   int64
	isHijacked     bool
	hasReturned    bool // false after a panic
	hasFlushed     bool // a flush sends 200 if no status was set
	hasFailedWrite bool
	hasLateStatus  bool // another status came too late to be sent
	watchesClient  bool // the handler has called CloseNotify
}

func (r *recorder) WriteHeader(status int) {
	if r.status == 0 && status >= 200 && !r.hasFlushed {
		r.status = status
	} else if status >= 200 && status != cmp.Or(r.status, http.StatusOK) {
		r.hasLateStatus = true
	}
	r.ResponseWriter.WriteHeader(status)
}

func (r *recorder) Write(body []byte) (int, error) {
	r.status = cmp.Or(r.status, http.StatusOK)
	r.bytesWritten += int64(len(body))

	written, err := r.ResponseWriter.Write(body)
	if err != nil {
		r.hasFailedWrite = true
	}
	return written, err
}

func (r *recorder) Flush() {
	r.FlushError()
}

// FlushError exists because http.ResponseController prefers it to Flush.
func (r *recorder) FlushError() error {
	err := http.NewResponseController(r.ResponseWriter).Flush()
	if errors.Is(err, http.ErrNotSupported) {
		return err
	}

	r.hasFlushed = true
	if err != nil {
		r.hasFailedWrite = true
	}
	return err
}

func (r *recorder) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	connection, buffer, err := http.NewResponseController(r.ResponseWriter).Hijack()
	if err == nil {
		r.isHijacked = true
	}
	return connection, buffer, err
}

// CloseNotify never notifies if the underlying writer cannot.
func (r *recorder) CloseNotify() <-chan bool {
	if notifier, found := findWriter[http.CloseNotifier](r.ResponseWriter); found {
		r.watchesClient = true
		return notifier.CloseNotify()
	}
	return nil
}

// Unwrap lets http.ResponseController reach the underlying writer.
func (r *recorder) Unwrap() http.ResponseWriter {
	return r.ResponseWriter
}

// outcome returns the report for the response, or nil if the operation has not ended.
func (r *recorder) outcome(hasClientLeft bool) *report {
	detail := "HTTP " + strconv.Itoa(r.status)
	switch {
	case !r.hasReturned && r.status == 0:
		return &report{Unknown, "the handler panicked"}
	case !r.hasReturned:
		return &report{Unknown, detail + incompleteSuffix}
	case r.isHijacked:
		return &report{Unknown, "the handler hijacked the connection"}
	case r.status == 0:
		// echo writes a handler's error only after the middleware has returned.
		return &report{Unknown, "the handler did not respond"}
	case r.isRPC:
		return &report{Unknown, detail + ", the RPC's result was not read"}
	case r.hasLateStatus:
		return &report{Unknown, detail + incompleteSuffix}
	case r.status == http.StatusAccepted:
		// The handler has queued a job, which can report its own result.
		return nil
	case r.status == http.StatusMultiStatus, r.status == http.StatusRequestTimeout, r.status == statusClientClosedRequest:
		// 207 can list failures in its body. A call that timed out or was cancelled may have run.
		return &report{Unknown, detail}
	case r.status < 300 || r.status == http.StatusSeeOther:
		if r.isBodyIncomplete(hasClientLeft) {
			return &report{Unknown, detail + incompleteSuffix}
		}
		return &report{Succeeded, detail}
	case r.status >= 400 && r.status < 500:
		return &report{Failed, detail}
	}
	return &report{Unknown, detail}
}

// isBodyIncomplete reports whether the handler may have returned before the end of its body.
func (r *recorder) isBodyIncomplete(hasClientLeft bool) bool {
	if r.isHead || r.status == http.StatusNoContent {
		return false
	}

	length, err := strconv.ParseInt(r.Header().Get("Content-Length"), 10, 64)
	if err != nil {
		// Without a length, a handler that gave up on its client looks like one that finished.
		return r.hasFailedWrite || r.watchesClient && hasClientLeft
	}
	// net/http rejects a write beyond the length.
	return r.bytesWritten < length || r.bytesWritten > length && r.hasFailedWrite
}

// WriteError writes the JSON response for an error of a Gate: 202 for *Pending, 403 for *Denied and
// *Refused, 400 for *InvalidOperation, and otherwise 503. Return from your handler after it.
func WriteError(w http.ResponseWriter, err error) {
	approvalFields := func(status string, approval *pb.Approval, reason string) map[string]any {
		return map[string]any{
			"status": status, "approval_id": approval.GetId(), "action": approval.GetAction(), "reason": reason,
		}
	}
	errorFields := func(status, code, message string) map[string]any {
		return map[string]any{"status": status, "code": code, "message": message}
	}

	var pending *Pending
	var denied *Denied
	var invalid *InvalidOperation
	var refused *Refused
	var code int
	var body map[string]any
	switch {
	case errors.As(err, &pending):
		code, body = http.StatusAccepted, approvalFields("pending_approval", pending.Approval, pending.Approval.GetReason())
		if pending.URL != "" {
			body["url"] = pending.URL
		}
		if pending.BlockedReason != "" {
			body["blocked_reason"] = pending.BlockedReason
		}
		if reason := pending.Approval.GetPreviousDenialReason(); reason != "" {
			body["previous_denial_reason"] = reason
		}
		if pending.RequestedChange() != "" {
			body["change_requested"], body["message"] = true, pending.message(adviceWithoutWithdrawal)
		}
	case errors.As(err, &denied):
		code, body = http.StatusForbidden, approvalFields("denied", denied.Approval, denied.Reason())
		if denied.RequestedChange() != "" {
			body["change_requested"], body["message"] = true, denied.Error()
		}
		// Rounded up, because a client that returns too early is refused again.
		w.Header().Set("Retry-After", strconv.Itoa(int(math.Ceil(denied.RetryAfter.Seconds()))))
	case errors.As(err, &invalid):
		code, body = http.StatusBadRequest, errorFields("invalid", cmp.Or(invalid.Reason, "FIELD_INVALID"), err.Error())
	case errors.As(err, &refused):
		// The message stays in the log, because it can contain a stop's reason.
		slog.Warn("an operation is refused", "error", err)
		message := "the approval authority refused the call"
		code, body = http.StatusForbidden, errorFields("refused", cmp.Or(refused.Reason, "REFUSED"), message)
	default:
		slog.Warn("an operation is held", "error", err)
		message := "the approval authority is unavailable"
		code, body = http.StatusServiceUnavailable, errorFields("unavailable", "UNAVAILABLE", message)
	}

	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	json.NewEncoder(w).Encode(body)
}
