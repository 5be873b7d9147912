package approvals

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc/credentials"
)

// reloadingTLS reads the files of a Config for each new connection.
type reloadingTLS struct {
	credentials.TransportCredentials
	config    Config
	lastValid atomic.Pointer[tls.Config]
}

func newReloadingTLS(config Config) (*reloadingTLS, error) {
	loaded, err := config.loadTLS()
	if err != nil {
		return nil, err
	}
	r := &reloadingTLS{TransportCredentials: credentials.NewTLS(loaded), config: config}
	r.lastValid.Store(loaded)
	return r, nil
}

func (r *reloadingTLS) ClientHandshake(ctx context.Context, authority string, conn net.Conn) (net.Conn, credentials.AuthInfo, error) {
	// A renewal replaces the files one by one, so they may not match.
	if loaded, err := r.config.loadTLS(); err == nil {
		r.lastValid.Store(loaded)
	} else {
		slog.Warn("keeping the previous certificates", "error", err)
	}
	return credentials.NewTLS(r.lastValid.Load()).ClientHandshake(ctx, authority, conn)
}

func (r *reloadingTLS) Clone() credentials.TransportCredentials {
	return r
}

func (c *Config) hasTLS() bool {
	return c.TLS != nil || c.CAFile != "" || c.CertificateFile != ""
}

func (c *Config) loadTLS() (*tls.Config, error) {
	loaded := cmp.Or(c.TLS, &tls.Config{}).Clone()
	if c.CAFile != "" {
		pem, err := readPEM(c.CAFile)
		if err != nil {
			return nil, fmt.Errorf("CAFile: %w", err)
		}
		loaded.RootCAs = x509.NewCertPool()
		if !loaded.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("%s: expected certificates in PEM", c.CAFile)
		}
	}
	if c.CertificateFile != "" {
		pair, err := readKeyPair(c.CertificateFile, c.KeyFile)
		if err != nil {
			return nil, fmt.Errorf("%s and %s: %w", c.CertificateFile, c.KeyFile, err)
		}
		loaded.Certificates, loaded.GetClientCertificate = []tls.Certificate{pair}, nil
	}
	return loaded, nil
}

// readPEM puts each section at the start of a line, because encoding/pem skips any other.
func readPEM(path string) ([]byte, error) {
	content, err := os.ReadFile(path)
	sections := strings.NewReplacer("\ufeff", "\n", "----------BEGIN", "-----\n-----BEGIN")
	return []byte(sections.Replace(string(content))), err
}

func readKeyPair(certificateFile, keyFile string) (tls.Certificate, error) {
	certificate, err := readPEM(certificateFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := readPEM(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(certificate, key)
}
