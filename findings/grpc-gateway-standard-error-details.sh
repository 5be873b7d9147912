#!/usr/bin/env bash
# grpc-gateway 2.35.0 translates a backend's FAILED_PRECONDITION that has a google.rpc.ErrorInfo.
# One would expect HTTP 400 with the backend's message, at worst without this standard detail.
# Instead the code and the message are both lost, unless something in the binary imports errdetails.
# Seen on 2027-01-01: 400 without the detail, 500 with it, and 400 again after a blank import.
# This hurts gateways whose backend or proxy starts to send details: refusals look like outages.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
go mod init finding
go get github.com/grpc-ecosystem/grpc-gateway/v2@v2.35.0 google.golang.org/grpc@v1.86.0

cat >main.go <<'GO'
package main

import (
	"encoding/json"
	"fmt"
	"net/http/httptest"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/anypb"
)

func translate(name string, details ...*anypb.Any) {
	received := status.New(codes.FailedPrecondition, "needs approval").Proto()
	received.Details = details
	request := httptest.NewRequest("DELETE", "/", nil)
	response := httptest.NewRecorder()
	runtime.HTTPError(request.Context(), runtime.NewServeMux(), &runtime.JSONPb{}, response, request, status.ErrorProto(received))
	var body struct{ Message string }
	json.Unmarshal(response.Body.Bytes(), &body)
	fmt.Println(name, response.Code, body.Message)
}

func main() {
	translate("plain:")
	// ErrorInfo{Reason: "PENDING"}, as it arrives from another process.
	translate("with ErrorInfo:", &anypb.Any{TypeUrl: "type.googleapis.com/google.rpc.ErrorInfo", Value: []byte("\x0a\x07PENDING")})
}
GO

got=$(
    go run -mod=mod .
    echo 'package main; import _ "google.golang.org/genproto/googleapis/rpc/errdetails"' >details.go
    go run -mod=mod .
)
want='plain: 400 needs approval
with ErrorInfo: 500 failed to marshal error message
plain: 400 needs approval
with ErrorInfo: 400 needs approval'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
