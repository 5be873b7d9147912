// Package approvalstest provides a fake gate for your unit tests.
package approvalstest

import (
	"net"
	"path"
	"strconv"
	"sync"
	"testing"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"example.com/approvals"
	pb "example.com/approvals/approvalsv1"
)

// Fake holds every operation until the test decides. It has no policy, quorums, expiry or
// subscriptions.
type Fake struct {
	// Gate replaces the real gate in the code under test.
	Gate *approvals.Gate

	t         testing.TB
	mutex     sync.Mutex
	approvals []*pb.Approval
}

// New starts a fake in this process, until the test ends.
func New(t testing.TB) *Fake {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	fake := &Fake{t: t}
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
	f.decide(id, pb.ApprovalState_APPROVAL_STATE_APPROVED, &pb.Verdict{Decision: pb.Decision_DECISION_APPROVE})
}

// Deny denies a pending operation for all users, for the rest of the test.
func (f *Fake) Deny(id, reason string) {
	f.decide(id, pb.ApprovalState_APPROVAL_STATE_DENIED, &pb.Verdict{Decision: pb.Decision_DECISION_DENY, Reason: reason})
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

func (f *Fake) decide(id string, state pb.ApprovalState, verdict *pb.Verdict) {
	f.mutex.Lock()
	defer f.mutex.Unlock()
	approval, _ := find(f.approvals, id)
	if approval.GetState() != pb.ApprovalState_APPROVAL_STATE_PENDING {
		f.t.Fatalf("approval %q is not pending", id)
	}
	approval.State = state
	approval.Verdicts = []*pb.Verdict{verdict}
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

func (f *Fake) require(request *pb.RequireApprovalRequest) (proto.Message, error) {
	approval, err := f.approvalFor(request, request.ApprovalId)
	if err != nil {
		return nil, err
	}
	response := &pb.RequireApprovalResponse{Approval: approval}
	switch approval.State {
	case pb.ApprovalState_APPROVAL_STATE_PENDING:
		response.Outcome = pb.Outcome_OUTCOME_PENDING
	case pb.ApprovalState_APPROVAL_STATE_DENIED:
		response.Outcome = pb.Outcome_OUTCOME_DENIED
	case pb.ApprovalState_APPROVAL_STATE_APPROVED:
		approval.State = pb.ApprovalState_APPROVAL_STATE_CONSUMED
		response.Outcome = pb.Outcome_OUTCOME_APPROVED
	default:
		info := &errdetails.ErrorInfo{Reason: "NOT_APPROVED", Metadata: map[string]string{"state": "CONSUMED"}}
		used, _ := status.New(codes.FailedPrecondition, "the approval was already used").WithDetails(info)
		return nil, used.Err()
	}
	return response, nil
}

func (f *Fake) prepare(request *pb.PrepareApprovalRequest) (proto.Message, error) {
	approval, err := f.approvalFor(request, "")
	return &pb.PrepareApprovalResponse{Approval: approval}, err
}

func (f *Fake) report(request *pb.ReportResultRequest) (proto.Message, error) {
	approval, err := find(f.approvals, request.ApprovalId)
	if err == nil {
		approval.Result = request.Result
	}
	return &pb.ReportResultResponse{}, err
}

// operation has the fields that RequireApproval and PrepareApproval share.
type operation interface {
	GetNamespace() string
	GetWorkspaceId() string
	GetAction() string
	GetContext() *structpb.Struct
	GetOnBehalfOf() string
	GetReason() string
}

func (f *Fake) approvalFor(request operation, id string) (*pb.Approval, error) {
	hash, err := approvals.RequestHash(request.GetWorkspaceId(), request.GetAction(), request.GetContext().AsMap())
	if err != nil {
		return nil, err
	}
	var own []*pb.Approval
	for _, approval := range f.approvals {
		switch {
		case approval.Namespace != request.GetNamespace() || approval.RequestHash != hash:
		case approval.State == pb.ApprovalState_APPROVAL_STATE_DENIED:
			return approval, nil
		case approval.OnBehalfOf == request.GetOnBehalfOf():
			own = append(own, approval)
		}
	}
	if id != "" {
		return find(own, id)
	}
	if len(own) > 0 && own[len(own)-1].State != pb.ApprovalState_APPROVAL_STATE_CONSUMED {
		return own[len(own)-1], nil
	}
	approval := &pb.Approval{
		Id: "fake-" + strconv.Itoa(len(f.approvals)+1), State: pb.ApprovalState_APPROVAL_STATE_PENDING,
		Namespace: request.GetNamespace(), WorkspaceId: request.GetWorkspaceId(), Action: request.GetAction(),
		Context: request.GetContext(), RequestHash: hash, OnBehalfOf: request.GetOnBehalfOf(), Reason: request.GetReason(),
	}
	f.approvals = append(f.approvals, approval)
	return approval, nil
}

func find(all []*pb.Approval, id string) (*pb.Approval, error) {
	for _, approval := range all {
		if approval.Id == id {
			return approval, nil
		}
	}
	return nil, status.Errorf(codes.NotFound, "there is no approval %s for this call", id)
}
