package approvals

import (
	"encoding/pem"
	"os"
	"path/filepath"
	"testing"
)

func saved(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestTokenFileMayHaveAByteOrderMark(t *testing.T) {
	if token, err := readToken(saved(t, "\ufeffa-token\r\n")); token != "a-token" {
		t.Fatalf("got %q, %v", token, err)
	}
}

func TestEverySectionOfAJoinedBundleIsRead(t *testing.T) {
	const one = "-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----"
	rest, err := readPEM(saved(t, "\ufeff"+one+one+"\n\ufeff"+one))
	if err != nil {
		t.Fatal(err)
	}

	for number := range 3 {
		var block *pem.Block
		if block, rest = pem.Decode(rest); block == nil {
			t.Fatalf("found only %d sections", number)
		}
	}
}
