package redlockd_test

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	redlockd "github.com/redlockd/redlockd/clients/go"
)

// transport is a function that takes the place of the network.
type transport func(*http.Request) (*http.Response, error)

func (send transport) RoundTrip(r *http.Request) (*http.Response, error) { return send(r) }

// failures returns the errors of an acquire and of a read, and checks that their kind is ErrUnavailable.
func failures(t *testing.T, locks *redlockd.Client) []error {
	t.Helper()
	_, _, acquire := locks.Lock(context.Background(), "a", redlockd.Try())
	_, read := locks.Get(context.Background(), "a")
	both := []error{acquire, read}
	for _, err := range both {
		if !errors.Is(err, redlockd.ErrUnavailable) || errors.Unwrap(err) != redlockd.ErrUnavailable {
			t.Errorf("%v is of another kind", err)
		}
	}
	return both
}

func TestAnErrorWrapsARefusedConnection(t *testing.T) {
	for _, err := range failures(t, redlockd.New("http://"+freeAddress(t))) {
		var network *net.OpError
		if !errors.Is(err, syscall.ECONNREFUSED) || !errors.As(err, &network) {
			t.Error(err)
		}
	}
}

func TestAnErrorWrapsAMissingTokenFile(t *testing.T) {
	locks := redlockd.New("http://" + freeAddress(t))
	locks.TokenFile = filepath.Join(t.TempDir(), "missing")
	for _, err := range failures(t, locks) {
		if !errors.Is(err, os.ErrNotExist) {
			t.Error(err)
		}
	}
}

func TestAnErrorNamesATokenFileThatIsNotText(t *testing.T) {
	locks := redlockd.New("http://" + freeAddress(t))
	locks.TokenFile = filepath.Join(t.TempDir(), "binary")
	if err := os.WriteFile(locks.TokenFile, []byte("secret\x8b"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, err := range failures(t, locks) {
		if !strings.Contains(err.Error(), locks.TokenFile) || strings.Contains(err.Error(), "secret") {
			t.Error(err)
		}
	}
}

func TestAnErrorWrapsAnUntrustedCertificate(t *testing.T) {
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	for _, err := range failures(t, redlockd.New(server.URL)) {
		// Its field Err is the error of package x509, whose type depends on the system.
		var untrusted *tls.CertificateVerificationError
		if !errors.As(err, &untrusted) || !errors.Is(err, untrusted) {
			t.Error(err)
		}
	}
}

func TestAnErrorWrapsAResponseThatIsNotJSON(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "<html>")
	}))
	defer server.Close()
	_, err := redlockd.New(server.URL).Get(context.Background(), "a")
	var syntax *json.SyntaxError
	if !errors.As(err, &syntax) {
		t.Error(err)
	}
}

func TestACauseIsNeitherTheEndOfTheCallersContextNorAnotherKind(t *testing.T) {
	for _, cause := range []error{context.DeadlineExceeded, context.Canceled, redlockd.ErrLocked, redlockd.ErrLost} {
		locks := redlockd.New("http://redlockd.test")
		locks.HTTPClient = &http.Client{Transport: transport(func(*http.Request) (*http.Response, error) { return nil, cause })}
		_, err := locks.Get(context.Background(), "a")
		if !errors.Is(err, redlockd.ErrUnavailable) || errors.Is(err, cause) {
			t.Errorf("%v: %v", cause, err)
		}
	}
}
