#!/usr/bin/env bash
# go-grpc-middleware 2.3.4 retries a server stream that fails with UNAVAILABLE after two messages.
# One would expect the error, because gRPC's own retries end once the client has received a message.
# Instead the interceptor sends the original request again, and joins both streams without any sign.
# Seen on 2027-01-01: 1 2 and the error with gRPC's retry policy, and 1 2 1 2 3 with the interceptor.
# This hurts subscribers whose request has a cursor: they handle events twice.
set -euo pipefail

dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
go mod init finding
go get github.com/grpc-ecosystem/go-grpc-middleware/v2@v2.3.4 google.golang.org/grpc@v1.86.0

cat >main.go <<'GO'
package main

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"

	"github.com/grpc-ecosystem/go-grpc-middleware/v2/interceptors/retry"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

func follow(name string, retries grpc.DialOption) {
	var hasFailed atomic.Bool
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		stream.RecvMsg(&wrapperspb.Int32Value{})
		stream.SendMsg(wrapperspb.Int32(1))
		stream.SendMsg(wrapperspb.Int32(2))
		if !hasFailed.Swap(true) {
			return status.Error(codes.Unavailable, "restarting")
		}
		return stream.SendMsg(wrapperspb.Int32(3))
	}))
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	go server.Serve(listener)

	client := must(grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()), retries))
	stream := must(client.NewStream(context.Background(), &grpc.StreamDesc{ServerStreams: true}, "/test.Events/Watch"))
	stream.SendMsg(wrapperspb.Int32(0))
	stream.CloseSend()
	fmt.Print(name, ": ")
	for {
		var event wrapperspb.Int32Value
		if err := stream.RecvMsg(&event); err != nil {
			fmt.Println(status.Convert(err).Message())
			return
		}
		fmt.Print(event.Value, " ")
	}
}

func main() {
	follow("retry policy", grpc.WithDefaultServiceConfig(`{"methodConfig": [{"name": [{}], "retryPolicy": {
		"maxAttempts": 3, "initialBackoff": "0.1s", "maxBackoff": "1s", "backoffMultiplier": 2, "retryableStatusCodes": ["UNAVAILABLE"]}}]}`))
	follow("interceptor", grpc.WithStreamInterceptor(retry.StreamClientInterceptor(retry.WithMax(3))))
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
GO

got=$(go run -mod=mod .)
want='retry policy: 1 2 restarting
interceptor: 1 2 1 2 3 EOF'
printf '%s\n' "$got"
if [ "$got" != "$want" ]; then
    printf 'The behaviour has changed. Expected:\n%s\n' "$want" >&2
    exit 1
fi
