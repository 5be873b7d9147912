package main

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

type keys struct {
	// issuer signs the users' tokens, so it can approve anything.
	issuer ed25519.PrivateKey
	// digest hides the values of secrets from the authority.
	digest []byte
}

// createKeys also writes issuer.jwks, the public key for the authority.
func createKeys(directory string) error {
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		return err
	}
	digest := make([]byte, 32)
	if _, err := rand.Read(digest); err != nil {
		return err
	}
	jwks := fmt.Sprintf(`{"keys": [{"kty": "OKP", "crv": "Ed25519", "x": %q}]}`, base64.RawURLEncoding.EncodeToString(public))
	return errors.Join(
		os.WriteFile(filepath.Join(directory, "issuer.jwks"), []byte(jwks), 0o644),
		os.WriteFile(filepath.Join(directory, "issuer.key"), private, 0o600),
		os.WriteFile(filepath.Join(directory, "digest.key"), digest, 0o600),
	)
}

func readKeys(directory string) (keys, error) {
	issuer, err := os.ReadFile(filepath.Join(directory, "issuer.key"))
	if err != nil {
		return keys{}, err
	}
	digest, err := os.ReadFile(filepath.Join(directory, "digest.key"))
	return keys{issuer: issuer, digest: digest}, err
}
