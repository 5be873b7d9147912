package approvals

import (
	"bytes"
	"log"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestInterruptionIsLoggedUnlessTheTokenExpired(t *testing.T) {
	defer log.SetOutput(log.Writer())
	for _, c := range []struct {
		code                  codes.Code
		hasReceived, isLogged bool
	}{
		{codes.Unauthenticated, true, false},
		{codes.Unauthenticated, false, true},
		{codes.Unavailable, true, true},
	} {
		var logged bytes.Buffer
		log.SetOutput(&logged)
		subscription := Subscription{hasReceived: c.hasReceived}
		err := subscription.interrupted(status.Error(c.code, "interrupted"))
		if err != nil || (logged.Len() > 0) != c.isLogged {
			t.Errorf("%+v: returned %v, logged %q", c, err, logged.String())
		}
	}
}
