package approvals

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
)

const (
	secretLabel = "approval-authority secret v1"
	minKeyBytes = 32
)

// SecretDigest returns what to put into a context in place of a secret's value: an HMAC-SHA-256
// (RFC 2104) in hex.
//
// The key must be random, the same on all your servers, and unknown to the authority and to agents.
// It fails if the key has fewer than 32 bytes.
func SecretDigest(key []byte, namespace, workspaceID, name string, value []byte) (string, error) {
	if len(key) < minKeyBytes {
		return "", fmt.Errorf("approvals: the key must have at least %d bytes", minKeyBytes)
	}
	mac := hmac.New(sha256.New, key)
	for _, part := range []string{secretLabel, cmp.Or(namespace, "default"), workspaceID, name, string(value)} {
		mac.Write(binary.BigEndian.AppendUint64(nil, uint64(len(part))))
		mac.Write([]byte(part))
	}
	return hex.EncodeToString(mac.Sum(nil)), nil
}
