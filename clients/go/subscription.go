package approvals

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	pb "example.com/approvals/approvalsv1"
)

// A stream that is silent for this long is dead, because a bookmark arrives every 15 s.
const idleTimeout = time.Minute

// A restarting server tells all its subscribers the same delay, so each adds a random part of this.
const maxReconnectJitter = time.Second

// How long a bad token is retried. A key rotation can cause one for a while.
const authenticationTimeout = 2 * time.Minute

// A token source that takes longer has failed.
const tokenTimeout = 30 * time.Second

// ErrClosed is the error of Next after the subscription or its gate was closed.
var ErrClosed = errors.New("the subscription is closed")

// SubscriptionError is the error of a subscription that cannot continue. Subscriptions recover from
// all other errors.
type SubscriptionError struct {
	// Reason is the authority's ErrorReason. After CURSOR_EXPIRED and HISTORY_CHANGED, start again
	// with WATCH_START_PENDING. ROLE_MISSING means that the caller may not subscribe, and
	// UNAUTHENTICATED that for two minutes every token was rejected or the token source failed.
	Reason  string
	message string
}

func (e *SubscriptionError) Error() string {
	return e.message
}

// Subscription streams approval events. It reconnects automatically and resumes after the last
// message.
type Subscription struct {
	// SnapshotCount counts the snapshots of the pending approvals that have started. When it
	// increases, discard the approvals received before that message.
	SnapshotCount int

	servers   *servers
	request   *pb.WatchApprovalsRequest
	attempts  int
	backoff   retryBackoff
	notBefore time.Time
	lifetime  *lifetime
	// unauthenticatedSince is when the current run of attempts without a valid token began.
	unauthenticatedSince time.Time

	// stream is nil between two attempts. cancel also closes its connection.
	stream grpc.ServerStreamingClient[pb.WatchApprovalsResponse]
	cancel context.CancelFunc
	// hasReceived is true once the stream has delivered a message, so its token was accepted.
	hasReceived bool
}

// Subscribe streams the requested events on a dedicated connection. Close the subscription when you
// are done. Outages are logged and retried without a limit.
//
// The subscription connects at the first call of Next. To see the event of a call that you are
// about to make, read the first bookmark before you make the call.
func (g *Gate) Subscribe(request *pb.WatchApprovalsRequest) *Subscription {
	own := &pb.WatchApprovalsRequest{}
	proto.Merge(own, request)
	return &Subscription{servers: g.servers, request: own, lifetime: newLifetime(g.servers.lifetime)}
}

// Next returns the next message with the cursor after it. Process the message, store the cursor,
// and start there next time.
//
// The cursor of a pending approval is empty; do not store it. After ErrClosed or a
// *SubscriptionError, the subscription has ended. After the context's error, you can call Next
// again without missing anything. Only one goroutine may call Next at a time.
func (s *Subscription) Next(ctx context.Context) (*pb.WatchApprovalsResponse, error) {
	for !s.lifetime.hasEnded() {
		response, err := s.receive(ctx)
		if s.lifetime.hasEnded() {
			break
		}
		if ctx.Err() != nil {
			s.disconnect()
			return nil, ctx.Err()
		}
		if err != nil {
			s.disconnect()
			if ended := s.interrupted(err); ended != nil {
				s.Close()
				return nil, ended
			}
			continue
		}

		s.hasReceived = true
		s.unauthenticatedSince = time.Time{}
		if response.GetMessage() == nil {
			continue // An unknown kind of message. The next message moves the cursor past it.
		}
		s.backoff = retryBackoff{}
		if cursor := response.GetCursor(); cursor != "" {
			s.request.AfterCursor, s.request.Start = cursor, pb.WatchStart_WATCH_START_UNSPECIFIED
		}
		return response, nil
	}
	return nil, ErrClosed
}

// Close ends the subscription, and closes its connection. Any goroutine may call it, even while
// another one waits in Next.
func (s *Subscription) Close() {
	s.lifetime.end()
}

func (s *Subscription) disconnect() {
	s.cancel()
	s.stream = nil
}

func (s *Subscription) receive(ctx context.Context) (*pb.WatchApprovalsResponse, error) {
	if s.stream == nil {
		if err := s.open(ctx); err != nil {
			return nil, err
		}
	}
	defer context.AfterFunc(ctx, s.cancel)()
	defer time.AfterFunc(idleTimeout, s.cancel).Stop()
	return s.stream.Recv()
}

func (s *Subscription) open(ctx context.Context) error {
	// The stream outlives the call that opens it.
	streamCtx, cancel := s.lifetime.bind(context.Background())
	s.cancel = cancel
	s.hasReceived = false
	if err := checkEncoding(s.request); err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}

	defer context.AfterFunc(ctx, cancel)()
	if !sleep(streamCtx, time.Until(s.notBefore)) {
		return streamCtx.Err()
	}

	token, err := s.token(ctx)
	if err != nil {
		return status.Error(codes.Unauthenticated, err.Error())
	}
	endpoints := s.servers.config.Endpoints
	connection, err := s.servers.config.connect(endpoints[s.attempts%len(endpoints)], s.servers.tls, subscriptionWindowBytes)
	if err != nil {
		return err
	}
	context.AfterFunc(streamCtx, func() { connection.Close() })

	s.attempts++
	if s.request.GetStart() == pb.WatchStart_WATCH_START_PENDING {
		s.SnapshotCount++
	}
	s.stream, err = pb.NewApprovalServiceClient(connection).WatchApprovals(withMetadata(streamCtx, token, s.request), s.request)
	return err
}

func (s *Subscription) token(ctx context.Context) (string, error) {
	ctx, cancel := s.lifetime.bind(ctx)
	defer cancel()
	defer time.AfterFunc(tokenTimeout, cancel).Stop()
	return s.servers.config.Token.current(ctx)
}

// interrupted schedules the next attempt after an error. It returns an error if retrying cannot
// help.
func (s *Subscription) interrupted(err error) error {
	details := detailsOf(err)
	switch {
	case details.code != codes.Unauthenticated:
		s.unauthenticatedSince = time.Time{}
	case s.unauthenticatedSince.IsZero():
		s.unauthenticatedSince = time.Now()
	case time.Since(s.unauthenticatedSince) >= authenticationTimeout:
		return &SubscriptionError{"UNAUTHENTICATED", details.message}
	}
	// A running stream has an old token, and the next one may have the role.
	lacksRole := details.code == codes.PermissionDenied && !s.hasReceived
	isInvalid := details.code == codes.InvalidArgument || details.code == codes.Unimplemented || details.isRejectedByHTTP()
	if lacksRole || isInvalid || details.reason == "CURSOR_EXPIRED" || details.reason == "HISTORY_CHANGED" {
		return &SubscriptionError{details.reason, details.message}
	}
	// Every stream ends like this when its token expires.
	isTokenExpiry := details.code == codes.Unauthenticated && s.hasReceived
	if !isTokenExpiry {
		slog.Warn("resuming the stream of approvals", "error", err)
	}
	jitter := rand.N(maxReconnectJitter)
	s.notBefore = time.Now().Add(max(s.backoff.next(), details.retryAfter) + jitter)
	return nil
}
