package approvals

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"math/rand"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	pb "example.com/approvals/approvalsv1"
)

// A stream that is silent for this long is dead, because a bookmark arrives every 15 s.
const idleTimeout = time.Minute

// A restarting server tells all its subscribers the same delay, so each adds a random part of this.
const maxReconnectJitter = time.Second

// SubscriptionError is the error of a subscription that cannot continue. Subscriptions recover from
// all other errors.
type SubscriptionError struct {
	// Reason is the authority's ErrorReason. After CURSOR_EXPIRED and HISTORY_CHANGED, start again
	// with WATCH_START_PENDING.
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

	servers    *servers
	request    *pb.WatchApprovalsRequest
	attempts   int
	backoff    retryBackoff
	notBefore  time.Time
	connection *grpc.ClientConn
	stream     grpc.ClientStream
	cancel     context.CancelFunc
}

// Subscribe streams the requested events on a dedicated connection. Close the subscription when you
// are done.
func (g *Gate) Subscribe(request *pb.WatchApprovalsRequest) *Subscription {
	return &Subscription{servers: g.servers, request: proto.Clone(request).(*pb.WatchApprovalsRequest)}
}

// Next returns the next message with the cursor after it. Process the message, store the cursor,
// and start there next time.
//
// The cursor of a pending approval is empty; do not store it. The error is either
// *SubscriptionError or the context's error. After the latter, you can call Next again without
// missing anything.
func (s *Subscription) Next(ctx context.Context) (*pb.WatchApprovalsResponse, error) {
	for {
		response, err := s.receive(ctx)
		if ctx.Err() != nil {
			s.Close()
			return nil, ctx.Err()
		}
		if err != nil {
			s.Close()
			if ended := s.interrupted(err); ended != nil {
				return nil, ended
			}
			continue
		}
		if response.GetMessage() == nil {
			continue // An unknown kind of message. The next message moves the cursor past it.
		}
		s.backoff = retryBackoff{}
		if cursor := response.GetCursor(); cursor != "" {
			s.request.AfterCursor, s.request.Start = cursor, pb.WatchStart_WATCH_START_UNSPECIFIED
		}
		return response, nil
	}
}

// Close closes the connection. A later Next opens another one.
func (s *Subscription) Close() {
	if s.connection != nil {
		s.cancel()
		s.connection.Close()
		s.connection = nil
	}
}

func (s *Subscription) receive(ctx context.Context) (*pb.WatchApprovalsResponse, error) {
	if s.connection == nil {
		if !sleep(ctx, time.Until(s.notBefore)) {
			return nil, ctx.Err()
		}
		token, err := s.servers.config.Token.current(ctx)
		if err != nil {
			return nil, err
		}
		if err := s.open(token); err != nil {
			return nil, err
		}
	}
	defer context.AfterFunc(ctx, s.cancel)()
	defer time.AfterFunc(idleTimeout, s.cancel).Stop()
	response := &pb.WatchApprovalsResponse{}
	return response, s.stream.RecvMsg(response)
}

func (s *Subscription) open(token string) (err error) {
	endpoints := s.servers.config.Endpoints
	s.connection, err = s.servers.config.connect(endpoints[s.attempts%len(endpoints)])
	if err != nil {
		return err
	}
	s.attempts++
	if s.request.GetStart() == pb.WatchStart_WATCH_START_PENDING {
		s.SnapshotCount++
	}
	// The stream outlives the call that opens it.
	ctx, cancel := context.WithCancel(withMetadata(context.Background(), token, s.request))
	s.cancel = cancel
	method, err := methodOf(s.request, &pb.WatchApprovalsResponse{})
	if err != nil {
		return err
	}
	if s.stream, err = s.connection.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, method); err != nil {
		return err
	}
	if err := s.stream.SendMsg(s.request); err != nil {
		return err
	}
	return s.stream.CloseSend()
}

// interrupted schedules the next attempt after an error. It returns an error if retrying cannot
// help.
func (s *Subscription) interrupted(err error) error {
	details := detailsOf(err)
	if errors.Is(err, io.EOF) {
		details.code = codes.Unavailable
	}
	// A missing credential or role is not fatal, because people renew them while subscribers run.
	isFinal := details.code == codes.InvalidArgument || details.code == codes.Unimplemented ||
		details.reason == "CURSOR_EXPIRED" || details.reason == "HISTORY_CHANGED"
	if isFinal {
		return &SubscriptionError{details.reason, details.message}
	}
	slog.Warn("resuming the stream of approvals", "error", err)
	jitter := time.Duration(rand.Int63n(int64(maxReconnectJitter)))
	s.notBefore = time.Now().Add(max(s.backoff.next(), details.retryAfter) + jitter)
	return nil
}
