package approvals

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// UnaryServerInterceptor gates the methods of a gRPC server. Your function returns the operation
// for a request. If it returns ErrUngated, the request passes through unchanged. Any other error
// refuses it. So does a nil Context if the request message has any field, because the approval would
// not cover it. If the workspace says everything, set an empty Context.
//
// Put it after the interceptors that authenticate and authorise. A pending operation becomes
// FAILED_PRECONDITION, a denied one PERMISSION_DENIED, both with google.rpc.ErrorInfo that has the
// approval's id; a refused one PERMISSION_DENIED, an invalid one INVALID_ARGUMENT, and an outage
// or a rejected credential UNAVAILABLE. It treats a disconnect and a deadline as Middleware does.
func UnaryServerInterceptor(
	gate *Gate, operation func(ctx context.Context, request any, method string) (Operation, error),
) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, request any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		resolved, err := operation(ctx, request, info.FullMethod)
		if errors.Is(err, ErrUngated) {
			return next(ctx, request)
		}
		if err != nil {
			return nil, status.Error(codes.InvalidArgument, err.Error())
		}
		if message, ok := request.(proto.Message); ok && resolved.Context == nil && proto.Size(message) > 0 {
			return nil, status.Error(codes.InvalidArgument, uncoveredInput)
		}

		permit, err := gate.requireForHandler(ctx, resolved)
		if err != nil {
			return nil, statusOf(err)
		}

		// The handler finishes even if the client disconnects.
		ctx = context.WithValue(context.WithoutCancel(ctx), permitKey{}, permit)
		var response any
		// The permit's one Run is left to the handler.
		permit.executeAndReport(ctx, func() report {
			response, err = next(ctx, request)
			return reportForCode(status.Code(err))
		})
		return response, err
	}
}

// reportForCode reports a failure only if the handler refused the call, like a 4xx status in HTTP.
// OutOfRange and ResourceExhausted are no refusals, because libraries use them for a response that
// is too large, after the work is done.
func reportForCode(code codes.Code) report {
	detail := fmt.Sprintf("gRPC %d %s", code, code)
	switch code {
	case codes.OK:
		return report{Succeeded, detail}
	case codes.InvalidArgument, codes.NotFound, codes.AlreadyExists, codes.PermissionDenied, codes.Unauthenticated,
		codes.FailedPrecondition, codes.Unimplemented:
		return report{Failed, detail}
	}
	return report{Unknown, detail}
}

func statusOf(err error) error {
	var pending *Pending
	var denied *Denied
	var invalid *InvalidOperation
	var refused *Refused
	switch {
	case errors.As(err, &pending):
		return statusWithReason(codes.FailedPrecondition, pending.message(adviceWithoutWithdrawal), "APPROVAL_PENDING", pending.Approval.GetId())
	case errors.As(err, &denied):
		return statusWithReason(codes.PermissionDenied, denied.Error(), "APPROVAL_DENIED", denied.Approval.GetId())
	case errors.As(err, &invalid):
		return status.Error(codes.InvalidArgument, err.Error())
	case errors.As(err, &refused):
		// Without the message, which can contain a stop's reason.
		return status.Error(codes.PermissionDenied, "the approval authority refused the call: "+refused.Reason)
	}
	slog.Warn("an operation is held", "error", err)
	return status.Error(codes.Unavailable, "the approval authority is unavailable")
}

func statusWithReason(code codes.Code, message, reason, approvalID string) error {
	held := status.New(code, message)
	info := &errdetails.ErrorInfo{
		Reason: reason, Domain: "approvals.v1", Metadata: map[string]string{"approval_id": approvalID},
	}
	if detailed, err := held.WithDetails(info); err == nil {
		held = detailed
	}
	return held.Err()
}
