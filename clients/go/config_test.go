package approvals_test

import (
	"strings"
	"testing"
	"time"

	"example.com/approvals"
)

func TestEndpointWithoutASchemeGetsAdvice(t *testing.T) {
	_, err := approvals.NewGate(approvals.Config{Endpoints: []string{"127.0.0.1:50051"}})
	if err == nil || !strings.Contains(err.Error(), "with a scheme: https://HOST:PORT") {
		t.Fatalf("got %v", err)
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
