package approvals

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	pb "example.com/approvals/approvalsv1"
)

// A single server gets a spare connection, because keepalive notices a silent one too late.
const minConnections = 2

const minAttemptTimeout = 500 * time.Millisecond

// The authority waits for a decision for at most this share of an attempt's timeout.
const maxWaitShare = 0.8

var serverFailureCodes = []codes.Code{codes.Internal, codes.Unknown, codes.DataLoss}

// gRPC reports the HTTP status of a response that is not gRPC only in its message.
var httpClientError = regexp.MustCompile(`^unexpected HTTP status code received from server: (4\d\d)`)

var isName = regexp.MustCompile("^[A-Za-z0-9_-]*$")

// servers are the servers of one authority.
type servers struct {
	config      Config
	tls         *reloadingTLS
	connections []*grpc.ClientConn
	// preferred is the connection that answered last.
	preferred *atomic.Int64
	lifetime  *lifetime
	reports   *reportTracker
}

func newServers(config Config) (*servers, error) {
	if err := config.check(); err != nil {
		return nil, err
	}

	config.Endpoints = slices.Clone(config.Endpoints)
	config.DialOptions = slices.Clone(config.DialOptions)
	if !config.KeepOrder {
		endpoints := config.Endpoints
		rand.Shuffle(len(endpoints), func(i, j int) { endpoints[i], endpoints[j] = endpoints[j], endpoints[i] })
	}

	tls, err := newReloadingTLS(config)
	if err != nil {
		return nil, err
	}
	s := &servers{
		config: config, tls: tls, preferred: new(atomic.Int64),
		lifetime: newLifetime(nil), reports: &reportTracker{lifetime: newLifetime(nil)},
	}
	if config.TokenFile != "" {
		token, err := fileToken(config.TokenFile)
		if err != nil {
			return nil, err
		}
		s.config.Token = token
	}

	for index := range max(len(config.Endpoints), minConnections) {
		connection, err := config.connect(config.Endpoints[index%len(config.Endpoints)], tls, callWindowBytes)
		if err != nil {
			s.close()
			return nil, err
		}
		s.connections = append(s.connections, connection)
	}
	return s, nil
}

func (s *servers) close() {
	s.lifetime.end()
	if s.lifetime.parent != nil {
		return // The connections belong to the original gate.
	}
	s.reports.drain()
	for _, connection := range s.connections {
		connection.Close()
	}
}

// withMetadata adds the token, and the namespace of the request, so that a proxy can route the
// call.
func withMetadata(ctx context.Context, token string, request proto.Message) context.Context {
	// A backend may forward its own caller's metadata, which must not choose the identity or route.
	if outgoing, ok := metadata.FromOutgoingContext(ctx); ok {
		outgoing.Delete("authorization")
		outgoing.Delete("x-approval-namespace")
		ctx = metadata.NewOutgoingContext(ctx, outgoing)
	}
	if put, ok := request.(*pb.PutWorkspaceRequest); ok {
		request = put.GetWorkspace()
	}
	// gRPC cannot send other characters. The authority still rejects the name without the metadata.
	if named, ok := request.(interface{ GetNamespace() string }); ok && isName.MatchString(named.GetNamespace()) {
		ctx = metadata.AppendToOutgoingContext(ctx, "x-approval-namespace", cmp.Or(named.GetNamespace(), "default"))
	}
	if token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
}

// callOptions adjust one call.
type callOptions struct {
	// wait is how long the authority may wait for a decision.
	wait time.Duration
	// finishesAttempt lets the attempt in flight finish when the caller's context is done. The
	// context's deadline still determines the attempt's timeout, so the call outlasts that deadline by
	// at most minAttemptTimeout.
	finishesAttempt bool
}

// call retries until it gets a response, hits a permanent error or runs out of time. `message`
// builds the request for each attempt, given how long the authority may still wait for a decision.
func (s *servers) call(
	callerCtx context.Context, options callOptions, message func(time.Duration) proto.Message, response proto.Message,
) error {
	method, err := methodOf(message(options.wait), response)
	if err != nil {
		return invalidOperation("%v", err)
	}
	if err := checkEncoding(message(options.wait)); err != nil {
		return err
	}

	lifetime := s.lifetime
	if method == pb.ApprovalService_ReportResult_FullMethodName {
		s.reports.add(1)
		defer s.reports.add(-1)
		lifetime = s.reports.lifetime
	}
	if lifetime.hasEnded() {
		return &Unavailable{message: "the gate is closed"}
	}
	ctx, unbind := lifetime.bind(callerCtx)
	defer unbind()
	ctx, cancel := context.WithTimeout(ctx, s.config.Deadline)
	defer cancel()

	attemptParent := ctx
	if options.finishesAttempt {
		attemptParent, unbind = lifetime.bind(context.WithoutCancel(callerCtx))
		defer unbind()
	}

	waitEnd := time.Now().Add(options.wait)
	end, _ := ctx.Deadline()
	connection := int(s.preferred.Load())
	var retries retryBackoff
	var outage *Unavailable
	hasRenewedToken := false
	for failures := 1; ; {
		token, err := s.config.Token.current(ctx)
		if err != nil {
			outage = cmp.Or(outage, &Unavailable{message: err.Error()})
			outage.cause = err
			return outage
		}

		waitLeft, left := max(time.Until(waitEnd), 0), max(time.Until(end), 0)
		// Half of the remaining time, so that a server that never answers leaves time for the next one,
		// but enough for the whole wait.
		timeout := max(waitLeft+(left-waitLeft)/2, time.Duration(float64(waitLeft)/maxWaitShare), minAttemptTimeout)
		request := message(waitLeft)
		attempt, cancel := context.WithTimeout(withMetadata(attemptParent, token, request), timeout)
		var reached peer.Peer
		err = s.connections[connection].Invoke(attempt, method, request, response, grpc.Peer(&reached))
		cancel()
		if err == nil {
			s.preferred.Store(int64(connection))
			return nil
		}

		details := detailsOf(err)
		if details.code == codes.Internal && reached.Addr == nil {
			// gRPC refused to send the call, for example because the context's metadata is invalid.
			details.isTemporary = false
		}
		if details.code == codes.Unauthenticated && !hasRenewedToken {
			// Only once, because a source may sign a new token every time.
			hasRenewedToken = true
			if newer, _ := s.config.Token.current(ctx); newer != token {
				continue
			}
		}

		isOutcomeUnknown := outage != nil && outage.Reason == "OUTCOME_UNKNOWN"
		if details.code == codes.Unauthenticated {
			if isOutcomeUnknown {
				return outage
			}
			return &Unauthenticated{details.reason, details.message}
		}
		if details.isRejectedByHTTP() || !details.isTemporary && !slices.Contains(serverFailureCodes, details.code) {
			// Only the authority can say what became of an earlier attempt.
			if isOutcomeUnknown && details.reason == "" {
				return outage
			}
			if details.code == codes.InvalidArgument {
				return &InvalidOperation{details.reason, "the authority refused the call: " + details.message}
			}
			return &Refused{details.reason, details.state, details.cause, details.message}
		}

		// If the deadline has cut this attempt short, a load balancer's earlier answer says more.
		isCutShort := outage != nil && outage.Reason == "" && details.reason == "" && time.Until(end) <= 0
		// A later error describes only its own attempt.
		if !isOutcomeUnknown && !isCutShort {
			outage = &Unavailable{Reason: details.reason, message: details.message}
		}

		// An error with a reason is the authority's own, so the connection works.
		if details.reason == "" || len(s.config.Endpoints) > 1 {
			connection = (connection + 1) % len(s.connections)
		}
		var delay time.Duration
		if failures%len(s.config.Endpoints) == 0 {
			delay = max(retries.next(), details.retryAfter)
		} // Otherwise another server may be able to respond.
		failures++
		if !details.isTemporary || time.Until(end) <= delay || !sleep(ctx, delay) {
			outage.cause = callerCtx.Err()
			return outage
		}
	}
}

// services lists the services of the API. Their messages are declared in other files.
var services = []protoreflect.ServiceDescriptor{
	pb.File_approvals_v1_approval_service_proto.Services().Get(0),
	pb.File_approvals_v1_workspaces_proto.Services().Get(0),
}

// methodOf returns the path of the method that has this request.
func methodOf(request, response proto.Message) (string, error) {
	input, output := request.ProtoReflect().Descriptor(), response.ProtoReflect().Descriptor()
	for _, service := range services {
		methods := service.Methods()
		for i := range methods.Len() {
			if method := methods.Get(i); method.Input() == input && method.Output() == output {
				return fmt.Sprintf("/%s/%s", service.FullName(), method.Name()), nil
			}
		}
	}
	return "", fmt.Errorf("no method takes %s and returns %s", input.FullName(), output.FullName())
}

// errorDetails holds the details of a gRPC error.
type errorDetails struct {
	code        codes.Code
	message     string
	reason      string
	state       string
	cause       string
	retryAfter  time.Duration
	isTemporary bool
}

func detailsOf(err error) errorDetails {
	status := status.Convert(err)
	details := errorDetails{code: status.Code(), message: status.Message()}
	hasRetry := false
	for _, detail := range status.Details() {
		switch detail := detail.(type) {
		case *errdetails.ErrorInfo:
			details.reason = detail.GetReason()
			details.state, details.cause = detail.GetMetadata()["state"], detail.GetMetadata()["cause"]
		case *errdetails.RetryInfo:
			hasRetry = true
			details.retryAfter = min(detail.GetRetryDelay().AsDuration(), time.Minute)
		}
	}
	switch details.code {
	case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled:
		details.isTemporary = true
	case codes.ResourceExhausted:
		details.isTemporary = hasRetry
	case codes.Internal, codes.Unknown:
		// The authority's own errors have a reason, so this is a load balancer's.
		details.isTemporary = details.reason == "" && !details.isRejectedByHTTP()
	}
	return details
}

// isRejectedByHTTP is true for an HTTP 4xx that a retry would get again, such as 431 for a long
// token.
func (d errorDetails) isRejectedByHTTP() bool {
	if d.reason != "" || !slices.Contains(serverFailureCodes, d.code) {
		return false
	}
	if match := httpClientError.FindStringSubmatch(d.message); match != nil {
		return match[1] != "408" && match[1] != "429"
	}
	// If gRPC knows the server's limit, it does not even send the call.
	return strings.HasPrefix(d.message, "header list size to send violates")
}

// checkEncoding rejects a request with a string that is not UTF-8. gRPC would report it like an
// outage.
func checkEncoding(request proto.Message) error {
	if _, err := proto.Marshal(request); err != nil {
		return invalidOperation("the request is invalid: %v", err)
	}
	return nil
}

// retryBackoff is exponential up to 5 s, with jitter so that callers do not all retry at once.
type retryBackoff struct {
	maxDelay time.Duration
}

func (b *retryBackoff) next() time.Duration {
	b.maxDelay = min(max(2*b.maxDelay, 100*time.Millisecond), 5*time.Second)
	return b.maxDelay/2 + rand.N(b.maxDelay/2)
}

// sleep returns false if the context is done first.
func sleep(ctx context.Context, delay time.Duration) bool {
	timer := time.NewTimer(delay)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		// If both cases are ready, select picks one at random.
		return ctx.Err() == nil
	}
}
