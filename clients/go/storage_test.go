package approvals_test

import (
	"encoding/json"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"example.com/approvals"
)

func randomValue(random *rand.Rand, depth int) any {
	if depth == 0 {
		return ordinaryValues[random.IntN(len(ordinaryValues))].value
	}
	text := string([]rune{random.Int32N(0x80), random.Int32N(0x20000)})
	switch random.IntN(8) {
	case 0:
		return math.Float32frombits(random.Uint32())
	case 1:
		return math.Float64frombits(random.Uint64())
	case 2:
		return random.Int64() >> random.IntN(64)
	case 3:
		return text
	case 4:
		return time.Unix(0, random.Int64())
	case 5:
		return []any{randomValue(random, depth-1), randomValue(random, depth-1)}
	case 6:
		return approvals.Context{text: randomValue(random, depth-1), "other": randomValue(random, depth-1)}
	}
	return &struct {
		Field any `json:"field,omitempty"`
	}{randomValue(random, depth-1)}
}

// acceptedOperations returns the same 2,000 random operations each time.
func acceptedOperations() []approvals.Operation {
	random := rand.New(rand.NewPCG(1, 2))
	operations := []approvals.Operation{operation("w1")}
	for len(operations) < 2000 {
		next := operation("w1")
		next.Context = approvals.Context{"v": randomValue(random, random.IntN(4))}
		if _, err := approvals.Canonical(next.Context); err == nil {
			operations = append(operations, next)
		}
	}
	return operations
}

func expectSameHashes(t *testing.T, operations []approvals.Operation, stored []byte) {
	t.Helper()
	var restored []approvals.Operation
	equal(t, json.Unmarshal(stored, &restored), nil)
	equal(t, len(restored), len(operations))
	for i, before := range operations {
		after := restored[i]
		equal(t, after.OnBehalfOf, before.OnBehalfOf)
		expected := must(approvals.RequestHash(before.WorkspaceID, before.Action, before.Context))
		if hash, err := approvals.RequestHash(after.WorkspaceID, after.Action, after.Context); hash != expected {
			t.Fatalf("%#v became %#v: %v", before, after, err)
		}
	}
}

func TestOperationsKeepTheirHashesInJSON(t *testing.T) {
	operations := acceptedOperations()
	expectSameHashes(t, operations, must(json.Marshal(operations)))
}

func TestHeaderCannotNameNobody(t *testing.T) {
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	connection := must(net.Dial("tcp", server.Listener.Addr().String()))
	defer connection.Close()
	fmt.Fprintf(connection, "GET / HTTP/1.0\r\nX-User: %s\r\n\r\n", approvals.Nobody)
	if response := string(must(io.ReadAll(connection))); !strings.Contains(response, "400 Bad Request") {
		t.Error(response)
	}
}
