package approvals_test

import (
	"encoding/binary"
	"io"
	"net"
	"slices"
	"testing"
	"time"

	"example.com/approvals"
	pb "example.com/approvals/approvalsv1"
)

// The server's largest page is a little over 1 MiB.
const pageBytes = 2 << 20

// openingWindows returns how many bytes a server may send on the first stream, and on the whole
// connection, without waiting for the client (RFC 9113, sections 4.1 and 6.9).
func openingWindows(t *testing.T, start func(*approvals.Gate)) (stream, connection uint32) {
	const prefaceBytes, headers, settings, windowUpdate, initialWindowSize = 24, 1, 4, 8, 4

	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	go start(gateWith(t, approvals.Config{Endpoints: []string{listener.Addr().String()}}))
	client := must(listener.Accept())
	defer client.Close()
	client.SetDeadline(time.Now().Add(time.Minute))
	read := func(length int) []byte {
		bytes := make([]byte, length)
		must(io.ReadFull(client, bytes))
		return bytes
	}

	read(prefaceBytes)
	must(client.Write([]byte{0, 0, 0, settings, 0, 0, 0, 0, 0}))
	stream, connection = 65_535, 65_535
	for {
		header := read(9)
		payload := read(int(binary.BigEndian.Uint32(header) >> 8))
		switch header[3] {
		case settings:
			for setting := range slices.Chunk(payload, 6) {
				if binary.BigEndian.Uint16(setting) == initialWindowSize {
					stream = binary.BigEndian.Uint32(setting[2:])
				}
			}
		case windowUpdate:
			connection += binary.BigEndian.Uint32(payload)
		case headers:
			return stream, connection
		}
	}
}

func TestPageOfAListTakesOneRoundTrip(t *testing.T) {
	stream, connection := openingWindows(t, func(gate *approvals.Gate) {
		first(gate.ListApprovals(t.Context(), &pb.ListApprovalsRequest{}))
	})
	if min(stream, connection) < pageBytes {
		t.Fatalf("the windows are %d and %d bytes", stream, connection)
	}
}

func TestSubscriptionHasAWindowOf64KiB(t *testing.T) {
	stream, _ := openingWindows(t, func(gate *approvals.Gate) {
		gate.Subscribe(&pb.WatchApprovalsRequest{}).Next(t.Context())
	})
	equal(t, stream, 64<<10)
}
