package approvals

import (
	"math"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
)

func TestRequestHasTheValuesThatWereHashed(t *testing.T) {
	for _, context := range []Context{
		nil,
		{"empty": []any{nil, "", []any(nil), map[string]any(nil), false, 0}},
		{"typed": struct{ IDs []uint8 }{[]uint8{1}}, "ratio": float32(0.1), "ttl": time.Hour},
		{"text": "\x00\"é\\\n🙂", "numbers": []float64{1e-7, -maxSafeInteger, 0.5}},
	} {
		request, _, err := requestFor(Operation{OnBehalfOf: Nobody, Context: context})
		if err != nil {
			t.Fatal(err)
		}

		canonical, _ := Canonical(context)
		hashed := &structpb.Struct{}
		if err := protojson.Unmarshal([]byte(canonical), hashed); err != nil || !proto.Equal(request.Context, hashed) {
			t.Errorf("%s was sent as %v: %v", canonical, request.Context, err)
		}
	}
}

func TestNegativeZeroIsSentAsZero(t *testing.T) {
	request, _, err := requestFor(Operation{OnBehalfOf: Nobody, Context: Context{"n": math.Copysign(0, -1)}})
	if err != nil || math.Signbit(request.Context.Fields["n"].GetNumberValue()) {
		t.Errorf("%v, %v", request, err)
	}
}
