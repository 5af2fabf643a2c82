package redlockd

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"
)

// outage refuses all requests until it is over, and counts the releases of each lock.
type outage struct {
	sync.Mutex
	isOver            bool
	refused, released map[string]int
}

func (o *outage) ServeHTTP(response http.ResponseWriter, request *http.Request) {
	o.Lock()
	defer o.Unlock()
	if o.isOver {
		o.released[request.URL.Path]++
		fmt.Fprint(response, "{}")
		return
	}
	if request.Method == http.MethodDelete {
		o.refused[request.URL.Path]++
	}
	response.WriteHeader(http.StatusServiceUnavailable)
}

func (o *outage) until(t *testing.T, condition func() bool) {
	t.Helper()
	o.Lock()
	defer o.Unlock()
	for began := time.Now(); !condition(); o.Lock() {
		if time.Since(began) > 20*time.Second {
			t.Fatalf("refused: %v, released: %v", o.refused, o.released)
		}
		o.Unlock()
		time.Sleep(time.Millisecond)
	}
}

func TestAnOutageRetriesFewCleanupsAtATimeAndDropsNone(t *testing.T) {
	const calls = 24
	gateway := &outage{refused: map[string]int{}, released: map[string]int{}}
	server := httptest.NewServer(gateway)
	defer server.Close()
	client := Client{Servers: []string{server.URL}, Logger: slog.New(slog.NewTextHandler(io.Discard, nil))}
	var callers sync.WaitGroup
	for call := range calls {
		callers.Add(1)
		go func() {
			defer callers.Done()
			_, _, _ = client.Lock(context.Background(), fmt.Sprint(call), Wait(0))
		}()
	}
	callers.Wait()
	retried := 0
	gateway.until(t, func() bool {
		retried = 0
		for _, requests := range gateway.refused {
			retried += min(1, requests-1)
		}
		gateway.isOver = len(gateway.refused) == calls && retried >= 4
		return gateway.isOver
	})
	if retried != 4 {
		t.Errorf("%d cleanups were retried at the same time", retried)
	}
	gateway.until(t, func() bool { return len(gateway.released) == calls })
}
