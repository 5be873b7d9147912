// Command bench compares the client with raw gRPC. See benches/clients.rs.
package main

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/structpb"

	"example.com/approvals"
	pb "example.com/approvals/approvalsv1"
)

type call struct {
	Name, Action string
	Context      map[string]any
}

var settings struct {
	URL, BackendToken, ViewerToken, Namespace string
	Calls                                     []call
	Events, MinRounds                         int
	RowSeconds                                float64
}

func main() {
	check(json.Unmarshal(must(os.ReadFile(os.Args[1])), &settings))

	gate := newGate(settings.BackendToken)
	defer gate.Close()
	connection := connect()
	defer connection.Close()
	client := pb.NewApprovalServiceClient(connection)
	for _, c := range settings.Calls {
		compare(c.Name, func() { require(gate, c) }, func() { requireRaw(client, c) })
	}

	compare(fmt.Sprintf("%d events", settings.Events), subscribe, subscribeRaw)
}

// compare lets both sides take turns, so that other load on the machine affects both.
func compare(name string, client, raw func()) {
	var clientTimes, rawTimes []float64
	start := time.Now()
	for len(rawTimes) < settings.MinRounds || time.Since(start).Seconds() < settings.RowSeconds {
		clientTimes = append(clientTimes, milliseconds(client))
		rawTimes = append(rawTimes, milliseconds(raw))
	}

	clientMs, rawMs := median(clientTimes), median(rawTimes)
	fmt.Printf("%-56s %8.2f %8.2f %12.2f\n", "Go: "+name, clientMs, rawMs, clientMs/rawMs)
}

func milliseconds(run func()) float64 {
	start := time.Now()
	run()
	return time.Since(start).Seconds() * 1000
}

func median(values []float64) float64 {
	slices.Sort(values)
	return values[len(values)/2]
}

func require(gate *approvals.Gate, c call) {
	operation := approvals.Operation{WorkspaceID: "w1", Action: c.Action, OnBehalfOf: approvals.Nobody, Context: c.Context}
	_, err := gate.Require(context.Background(), operation)
	if _, ok := errors.AsType[*approvals.Pending](err); !ok {
		check(err)
	}
}

func requireRaw(client pb.ApprovalServiceClient, c call) {
	sha256.Sum256(must(json.Marshal(c.Context)))

	request := &pb.RequireApprovalRequest{
		WorkspaceId: "w1", Action: c.Action, Context: must(structpb.NewStruct(c.Context)), IdempotencyKey: rand.Text(),
	}
	must(client.RequireApproval(withToken(settings.BackendToken), request))
}

func subscribe() {
	gate := newGate(settings.ViewerToken)
	defer gate.Close()
	subscription := gate.Subscribe(watchRequest())
	for range settings.Events {
		must(subscription.Next(context.Background()))
	}
}

func subscribeRaw() {
	connection := connect()
	defer connection.Close()
	stream := must(pb.NewApprovalServiceClient(connection).WatchApprovals(withToken(settings.ViewerToken), watchRequest()))
	for range settings.Events {
		must(stream.Recv())
	}
}

func watchRequest() *pb.WatchApprovalsRequest {
	return &pb.WatchApprovalsRequest{Namespace: settings.Namespace, Start: pb.WatchStart_WATCH_START_OLDEST}
}

func newGate(token string) *approvals.Gate {
	return must(approvals.NewGate(approvals.Config{Endpoints: []string{settings.URL}, Token: approvals.StaticToken(token)}))
}

func connect() *grpc.ClientConn {
	target := strings.TrimPrefix(settings.URL, "http://")
	return must(grpc.NewClient(target, grpc.WithTransportCredentials(insecure.NewCredentials())))
}

func withToken(token string) context.Context {
	return metadata.AppendToOutgoingContext(context.Background(), "authorization", "Bearer "+token)
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
