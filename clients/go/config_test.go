package approvals_test

import (
	"bufio"
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"

	"example.com/approvals"
	pb "example.com/approvals/approvalsv1"
)

func TestRemoteEndpointWithoutASchemeGetsAdvice(t *testing.T) {
	for _, endpoint := range []string{"10.0.0.1:50051", "localhost:1@example.com", "example.com/"} {
		_, err := approvals.NewGate(approvals.Config{Endpoints: []string{endpoint}})
		if err == nil || !strings.Contains(err.Error(), "with a scheme: https://HOST:PORT") {
			t.Errorf("%s: got %v", endpoint, err)
		}
	}
}

// firstConnection returns the connection that a gate opens to prefix + "127.0.0.1:PORT".
func firstConnection(t *testing.T, prefix string) net.Conn {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	gate, err := approvals.NewGate(approvals.Config{Endpoints: []string{prefix + listener.Addr().String()}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { gate.Close() })

	go gate.GetStatus(t.Context(), &pb.GetStatusRequest{})
	connection, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { connection.Close() })
	return connection
}

func TestAddressThatDevExportsNeedsNoScheme(t *testing.T) {
	line, err := bufio.NewReader(firstConnection(t, "")).ReadString('\n')
	if line != "PRI * HTTP/2.0\r\n" {
		t.Fatalf("got %q, %v", line, err)
	}
}

func TestSlowTLSHandshakeIsNotAbandoned(t *testing.T) {
	t.Parallel()
	connection := firstConnection(t, "https://")
	connection.SetReadDeadline(time.Now().Add(3 * time.Second))
	if _, err := io.ReadAll(connection); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("the client closed the connection: %v", err)
	}
}

func TestInvalidConfigurationIsRejected(t *testing.T) {
	good := []string{"https://a:1"}
	for _, config := range []approvals.Config{
		{},
		{Endpoints: []string{"approvals:50051"}},
		{Endpoints: []string{"ftp://approvals"}},
		{Endpoints: []string{"http://approvals:50051"}},
		{Endpoints: []string{"https://a:1", "http://10.0.0.1:1"}},
		{Endpoints: good, TokenFile: "/nowhere/token"},
		{Endpoints: good, Wait: 10 * time.Second},
		{Endpoints: good, Wait: 61 * time.Second, Deadline: 90 * time.Second},
		{Endpoints: good, Deadline: time.Hour + 1},
	} {
		if _, err := approvals.NewGate(config); err == nil {
			t.Errorf("%+v", config)
		}
	}
}

func TestDialOptionsCannotTurnOffTLS(t *testing.T) {
	gate := gateWith(t, approvals.Config{
		Endpoints:   []string{"https://" + serve(t, pb.UnimplementedApprovalServiceServer{})},
		Deadline:    time.Second,
		DialOptions: []grpc.DialOption{grpc.WithTransportCredentials(insecure.NewCredentials())},
	})
	// A call that reached this server would be refused instead.
	errorOfType[*approvals.Unavailable](t, errorOf(gate.GetPolicy(ctx)))
}

func TestResolverIsNotAskedForAServiceConfig(t *testing.T) {
	var isDisabled atomic.Bool
	dns := manual.NewBuilderWithScheme("dns")
	dns.InitialState(resolver.State{Addresses: []resolver.Address{{Addr: serve(t, pb.UnimplementedApprovalServiceServer{})}}})
	dns.BuildCallback = func(_ resolver.Target, _ resolver.ClientConn, options resolver.BuildOptions) {
		isDisabled.Store(options.DisableServiceConfig)
	}
	gate := gateWith(t, approvals.Config{
		Endpoints: []string{"http://approvals.test"}, AllowPlaintext: true, DialOptions: []grpc.DialOption{grpc.WithResolvers(dns)},
	})
	errorOfType[*approvals.Refused](t, errorOf(gate.GetPolicy(ctx)))
	equal(t, isDisabled.Load(), true)
}
