package redlockd

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"
)

type untrusted struct{}

func (untrusted) RoundTrip(*http.Request) (*http.Response, error) {
	return nil, errors.New("unknown authority")
}

func TestALeaderSaysWhyItDoesNotLead(t *testing.T) {
	var log bytes.Buffer
	client := Client{HTTPClient: &http.Client{Transport: untrusted{}}, Logger: slog.New(slog.NewTextHandler(&log, nil))}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	err := client.Lead(ctx, "a", func(context.Context) error { return nil })
	if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "unknown authority") {
		t.Errorf("the error is %v", err)
	}
	if strings.Count(log.String(), "unknown authority") != 1 {
		t.Errorf("the log is %q", log.String())
	}
}
