// Package approvalstest provides a fake gate for your unit tests.
package approvalstest

import (
	"cmp"
	"context"
	"log"
	"net"
	"sync"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"example.com/approvals"
	pb "example.com/approvals/approvalsv1"
)

// Fake holds every operation until the test decides. Its gate can require, prepare, get, list,
// decide, withdraw and report, and has a tree of workspaces. It has no policy, roles, quorums,
// expiry or subscriptions. Approvals have a default title, such as "Rotate keys in w1", and their
// ReaderView lets everybody decide.
type Fake struct {
	// Gate replaces the real gate in the code under test.
	Gate *approvals.Gate

	service *service
	server  *grpc.Server
	fatalf  func(format string, arguments ...any)
}

// New starts a fake in this process, until the test ends.
func New(t testing.TB) *Fake {
	t.Helper()
	fake, err := Start()
	if err != nil {
		t.Fatal(err)
	}
	fake.fatalf = t.Fatalf
	t.Cleanup(fake.Close)
	return fake
}

// Start is like New for code without a testing.TB, such as an example or TestMain. Close the fake
// when you are done. Approve and Deny panic where they would otherwise fail the test.
func Start() (*Fake, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	gate, err := approvals.NewGate(approvals.Config{Endpoints: []string{"http://" + listener.Addr().String()}})
	if err != nil {
		listener.Close()
		return nil, err
	}
	service := &service{keys: map[string]*pb.Approval{}, trees: map[string]*tree{}}
	server := grpc.NewServer(grpc.UnaryInterceptor(service.withLock))
	pb.RegisterApprovalServiceServer(server, service)
	pb.RegisterWorkspaceServiceServer(server, service)
	go server.Serve(listener)
	return &Fake{Gate: gate, service: service, server: server, fatalf: log.Panicf}, nil
}

// Close closes the gate and stops the fake. Approvals still works afterwards.
func (f *Fake) Close() {
	f.Gate.Close()
	f.server.Stop()
}

// Approve lets a pending operation run once.
func (f *Fake) Approve(id string) {
	f.mustDecide(&pb.DecideRequest{ApprovalId: id, Decision: approvals.Approve})
}

// Deny denies a pending operation for all users, for the rest of the test.
func (f *Fake) Deny(id, reason string) {
	f.mustDecide(&pb.DecideRequest{ApprovalId: id, Decision: approvals.Deny, Reason: reason})
}

// Approvals returns all approvals, oldest first, with their states and reported results.
func (f *Fake) Approvals() (all []*pb.Approval) {
	f.service.mutex.Lock()
	defer f.service.mutex.Unlock()
	for _, approval := range f.service.approvals {
		all = append(all, proto.CloneOf(approval))
	}
	return all
}

func (f *Fake) mustDecide(request *pb.DecideRequest) {
	f.service.mutex.Lock()
	defer f.service.mutex.Unlock()
	for _, approval := range f.service.approvals {
		if approval.Id == request.ApprovalId {
			request.Namespace = approval.Namespace
		}
	}
	if _, err := f.service.Decide(context.Background(), request); err != nil {
		f.fatalf("cannot decide %q: %v", request.ApprovalId, err)
	}
}

// service implements the RPCs that the fake supports.
type service struct {
	pb.UnimplementedApprovalServiceServer
	pb.UnimplementedWorkspaceServiceServer

	mutex     sync.Mutex
	approvals []*pb.Approval
	// keys has the approval that each idempotency key consumed.
	keys map[string]*pb.Approval
	// denials are the denied approvals that have a cooldown.
	denials []*pb.Approval
	trees   map[string]*tree
}

func (s *service) withLock(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	response, err := handler(ctx, request)
	if err != nil {
		return nil, err
	}
	// gRPC encodes the response after the lock is released.
	return proto.Clone(response.(proto.Message)), nil
}

func refusal(code codes.Code, reason string) error {
	return errorWithInfo(code, reason, &errdetails.ErrorInfo{Reason: reason})
}

func invalid(message string) error {
	return errorWithInfo(codes.InvalidArgument, message, &errdetails.ErrorInfo{Reason: "FIELD_INVALID"})
}

func errorWithInfo(code codes.Code, message string, info *errdetails.ErrorInfo) error {
	detailed, err := status.New(code, message).WithDetails(info)
	if err != nil {
		return err
	}
	return detailed.Err()
}

func orDefault(namespace string) string {
	return cmp.Or(namespace, "default")
}

// firstPage also returns the next page's token, which is the ID of this page's last item.
func firstPage[T interface{ GetId() string }](items []T, pageSize int32) ([]T, string) {
	size := min(cmp.Or(max(int(pageSize), 0), 50), 500)
	if len(items) <= size {
		return items, ""
	}
	return items[:size], items[size-1].GetId()
}
