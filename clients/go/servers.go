package approvals

import (
	"cmp"
	"context"
	"fmt"
	"math/rand"
	"regexp"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	pb "example.com/approvals/approvalsv1"
)

const shortestAttempt = 500 * time.Millisecond

var isName = regexp.MustCompile("^[a-z0-9-]*$")

// servers are the servers of one authority.
type servers struct {
	config      Config
	connections []*grpc.ClientConn
	// answering is the server that answered last.
	answering atomic.Int64

	mutex sync.Mutex
	token string
}

func newServers(config Config) (*servers, error) {
	if err := config.check(); err != nil {
		return nil, err
	}
	s := &servers{config: config}
	if config.TokenFile != "" {
		token, err := config.readToken()
		if err != nil {
			return nil, err
		}
		s.token = token
	}
	for _, endpoint := range config.Endpoints {
		connection, err := config.connect(endpoint)
		if err != nil {
			s.close()
			return nil, err
		}
		s.connections = append(s.connections, connection)
	}
	return s, nil
}

func (s *servers) close() {
	for _, connection := range s.connections {
		connection.Close()
	}
}

// currentToken reads the file for each call, so that a new token takes effect at once. While the
// file is being replaced, it returns the last token.
func (s *servers) currentToken() string {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.config.TokenFile != "" {
		if token, err := s.config.readToken(); err == nil {
			s.token = token
		}
	}
	return s.token
}

// withMetadata adds the token, and the namespace of the request, so that a proxy can route the
// call.
func withMetadata(ctx context.Context, token string, request proto.Message) context.Context {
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

// call retries until it gets a response, hits a permanent error or runs out of time. `message`
// builds the request for each attempt, given how long the authority may still wait for a decision.
func (s *servers) call(
	ctx context.Context, wait time.Duration, message func(time.Duration) proto.Message, answer proto.Message,
) error {
	method, err := methodOf(message(wait), answer)
	if err != nil {
		return unavailable(Invalid, "%v", err)
	}
	ctx, cancel := context.WithTimeout(ctx, s.config.Deadline)
	defer cancel()
	waited := time.Now().Add(wait)
	end, _ := ctx.Deadline()
	server := int(s.answering.Load())
	var pauses pauses
	for failures := 1; ; {
		waits, left := max(time.Until(waited), 0), max(time.Until(end), 0)
		// Half of the remaining time, so that a server that never answers leaves time for the next one.
		patience := max(waits+(left-waits)/2, shortestAttempt)
		token := s.currentToken()
		request := message(waits)
		attempt, cancel := context.WithTimeout(withMetadata(ctx, token, request), patience)
		err := s.connections[server].Invoke(attempt, method, request, answer)
		cancel()
		if err == nil {
			s.answering.Store(int64(server))
			return nil
		}
		refusal := explain(err)
		if refusal.code == codes.Unauthenticated && s.currentToken() != token {
			continue // The token was replaced meanwhile.
		}
		if !refusal.isTemporary {
			fault := Refused
			if refusal.code == codes.InvalidArgument {
				fault = Invalid
			}
			held := unavailable(fault, "the authority refused the call: %s", refusal.message)
			held.Reason, held.State = refusal.reason, refusal.state
			return held
		}
		server = (server + 1) % len(s.connections)
		var pause time.Duration
		if failures%len(s.connections) == 0 {
			pause = max(pauses.next(), refusal.retryAfter)
		} // Otherwise another server may be able to answer.
		failures++
		if time.Until(end) <= pause || !sleep(ctx, pause) {
			held := unavailable(Unreachable, "the authority cannot be reached: %s", refusal.message)
			held.Reason = refusal.reason
			return held
		}
	}
}

// methodOf returns the path of the method that has this request.
func methodOf(request, answer proto.Message) (string, error) {
	asked, answered := request.ProtoReflect().Descriptor(), answer.ProtoReflect().Descriptor()
	services := asked.ParentFile().Services()
	for i := range services.Len() {
		methods := services.Get(i).Methods()
		for j := range methods.Len() {
			if method := methods.Get(j); method.Input() == asked && method.Output() == answered {
				return fmt.Sprintf("/%s/%s", services.Get(i).FullName(), method.Name()), nil
			}
		}
	}
	return "", fmt.Errorf("no method takes %s and returns %s", asked.FullName(), answered.FullName())
}

// refusal holds the details of a gRPC error.
type refusal struct {
	code        codes.Code
	message     string
	reason      string
	state       string
	retryAfter  time.Duration
	isTemporary bool
}

func explain(err error) refusal {
	status := status.Convert(err)
	refusal := refusal{code: status.Code(), message: status.Message()}
	hasRetry := false
	for _, detail := range status.Details() {
		switch detail := detail.(type) {
		case *errdetails.ErrorInfo:
			refusal.reason, refusal.state = detail.GetReason(), detail.GetMetadata()["state"]
		case *errdetails.RetryInfo:
			hasRetry = true
			refusal.retryAfter = min(detail.GetRetryDelay().AsDuration(), time.Minute)
		}
	}
	switch refusal.code {
	case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled:
		refusal.isTemporary = true
	case codes.ResourceExhausted:
		refusal.isTemporary = hasRetry
	}
	return refusal
}

// pauses is an exponential backoff up to 5 s, with jitter so that callers do not all retry at once.
type pauses struct {
	longest time.Duration
}

func (p *pauses) next() time.Duration {
	p.longest = min(max(2*p.longest, 100*time.Millisecond), 5*time.Second)
	return p.longest/2 + time.Duration(rand.Int63n(int64(p.longest/2)))
}

// sleep returns false if the context is done first.
func sleep(ctx context.Context, pause time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(pause):
		return true
	}
}
