package tercet

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// tlsOf returns nil for no directory.
func tlsOf(certs string) (*tls.Config, error) {
	if certs == "" {
		return nil, nil
	}
	authorities, file := x509.NewCertPool(), filepath.Join(certs, "node-ca.pem")
	if pem, err := os.ReadFile(file); err != nil || !authorities.AppendCertsFromPEM(pem) {
		return nil, fmt.Errorf("%s: no certificate can be read from it", file)
	}
	// Every handshake reads the files, so a renewed certificate needs no restart.
	load := func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		pair, err := tls.LoadX509KeyPair(filepath.Join(certs, "cert.pem"), filepath.Join(certs, "key.pem"))
		if err != nil {
			return nil, fmt.Errorf("cert.pem and key.pem in %s: %w", certs, err)
		}
		if own, err := x509.ParseCertificate(pair.Certificate[0]); err == nil && time.Now().After(own.NotAfter) {
			return nil, fmt.Errorf("%s: it has expired at %s", filepath.Join(certs, "cert.pem"), own.NotAfter.Format(time.RFC3339))
		}
		return &pair, nil
	}
	if _, err := load(nil); err != nil {
		return nil, err
	}
	return &tls.Config{MinVersion: tls.VersionTLS13, RootCAs: authorities, GetClientCertificate: load}, nil
}

// tlsCause says why TLS with a node fails, or nothing. gRPC says "connection closed" for most causes, so this shakes hands once more.
func tlsCause(ctx context.Context, endpoint string, config *tls.Config) string {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	// Without a certificate it only asks whether the node speaks TLS, and sends nothing.
	tried := &tls.Config{InsecureSkipVerify: true}
	if config != nil {
		tried = config.Clone()
	}
	tried.NextProtos = []string{"h2"}
	secured, err := (&tls.Dialer{Config: tried}).DialContext(ctx, "tcp", endpoint)
	// A node at its limit closes a connection unread. One that objects to anything about TLS says so first.
	if errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE) {
		return endpoint + " has closed the connection at once: it may be at its limit of connections"
	}
	if err == nil {
		defer secured.Close()
		if config == nil {
			return endpoint + " speaks TLS, and this client has no certificate"
		}
		// In TLS 1.3, the verdict on the client's certificate comes after the handshake.
		deadline, _ := ctx.Deadline()
		secured.SetDeadline(deadline)
		_, err = secured.Read(make([]byte, 1))
	}
	var network *net.OpError
	switch {
	case config == nil || err == nil || ctx.Err() != nil || errors.Is(err, io.EOF):
		return ""
	case errors.As(err, &tls.RecordHeaderError{}):
		return endpoint + " does not speak TLS, and this client has a certificate"
	case !errors.As(err, &network):
		return fmt.Sprintf("TLS with %s: %v", endpoint, err)
	case network.Op == "remote error":
		return fmt.Sprintf("%s refuses this client's certificate: %v", endpoint, network.Err)
	}
	return ""
}
