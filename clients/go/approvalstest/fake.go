// Package approvalstest provides a fake gate for your unit tests.
package approvalstest

import (
	"cmp"
	"net"
	"path"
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

	t         testing.TB
	mutex     sync.Mutex
	approvals []*pb.Approval
	// keys has the approval that each idempotency key consumed.
	keys map[string]*pb.Approval
	// denials are the denied approvals that have a cooldown.
	denials []*pb.Approval
	trees   map[string]*tree
}

// New starts a fake in this process, until the test ends.
func New(t testing.TB) *Fake {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	fake := &Fake{t: t, keys: map[string]*pb.Approval{}, trees: map[string]*tree{}}
	server := grpc.NewServer(grpc.UnknownServiceHandler(fake.handle))
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	if fake.Gate, err = approvals.NewGate(approvals.Config{Endpoints: []string{"http://" + listener.Addr().String()}}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(fake.Gate.Close)
	return fake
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
	f.mutex.Lock()
	defer f.mutex.Unlock()
	for _, approval := range f.approvals {
		all = append(all, proto.Clone(approval).(*pb.Approval))
	}
	return all
}

func (f *Fake) mustDecide(request *pb.DecideRequest) {
	f.mutex.Lock()
	defer f.mutex.Unlock()
	for _, approval := range f.approvals {
		if approval.Id == request.ApprovalId {
			request.Namespace = approval.Namespace
		}
	}
	if _, err := f.decide(request); err != nil {
		f.t.Fatalf("cannot decide %q: %v", request.ApprovalId, err)
	}
}

func (f *Fake) handle(_ any, stream grpc.ServerStream) error {
	f.mutex.Lock()
	defer f.mutex.Unlock()
	method, _ := grpc.MethodFromServerStream(stream)
	switch path.Base(method) {
	case "RequireApproval":
		return unary(stream, f.require)
	case "PrepareApproval":
		return unary(stream, f.prepare)
	case "ReportResult":
		return unary(stream, f.report)
	case "GetApproval":
		return unary(stream, f.get)
	case "ListApprovals":
		return unary(stream, f.list)
	case "Decide":
		return unary(stream, f.decide)
	case "WithdrawApproval":
		return unary(stream, f.withdraw)
	case "PutWorkspace":
		return unary(stream, f.putWorkspace)
	case "ListWorkspaces":
		return unary(stream, f.listWorkspaces)
	case "DeleteWorkspace":
		return unary(stream, f.deleteWorkspace)
	}
	return status.Errorf(codes.Unimplemented, "the fake gate does not support %s", method)
}

func unary[Request any](stream grpc.ServerStream, respond func(*Request) (proto.Message, error)) error {
	request := new(Request)
	if err := stream.RecvMsg(request); err != nil {
		return err
	}
	response, err := respond(request)
	if err != nil {
		return err
	}
	return stream.SendMsg(response)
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
