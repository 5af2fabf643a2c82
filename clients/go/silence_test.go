package redlockd

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

func TestHedgesLeaveASilentHTTP2ConnectionAndTheLateRequestStays(t *testing.T) {
	var first sync.Once
	var silent string
	var late, lateAtResponse atomic.Int32
	proxy := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		first.Do(func() { silent = r.RemoteAddr })
		if r.Method == http.MethodPut && r.RemoteAddr == silent {
			late.Add(1)
			<-r.Context().Done()
			late.Add(-1)
			return
		}
		lateAtResponse.Store(late.Load())
		_, _ = io.WriteString(w, `{"fencing_token": 1}`)
	}))
	proxy.EnableHTTP2 = true
	proxy.StartTLS()
	defer proxy.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	client := &Client{Servers: []string{proxy.URL}, HTTPClient: proxy.Client()}
	if _, err := client.Get(ctx, "a"); err != nil {
		t.Fatal(err)
	}

	lease := &Lease{client: client, timing: timingOf(time.Minute)}
	if result := lease.renewWithHedges(ctx, 0); result.failure != nil {
		t.Fatal(result.failure)
	}
	if lateAtResponse.Load() == 0 {
		t.Error("the late request was ended")
	}
}

func TestAHedgeSkipsDeadIdleConnectionsWhileTheAddressResponds(t *testing.T) {
	const idle = 20
	var dead sync.Map
	var connected, filled sync.WaitGroup
	proxy := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, isDead := dead.Load(r.RemoteAddr)
		switch {
		case r.Method == http.MethodPut && isDead:
			<-r.Context().Done()
			return
		case r.URL.Path == "/locks/fill":
			dead.Store(r.RemoteAddr, true)
			connected.Done()
			connected.Wait()
		case r.Method == http.MethodGet && !isDead:
			t.Error("the pool was not kept")
		}
		_, _ = io.WriteString(w, `{"fencing_token": 1}`)
	}))
	defer proxy.Close()
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	client := &Client{Servers: []string{proxy.URL}, HTTPClient: proxy.Client()}
	client.HTTPClient.Transport.(*http.Transport).MaxIdleConnsPerHost = idle
	connected.Add(idle)
	filled.Add(idle)
	for range idle {
		go func() {
			defer filled.Done()
			response, err := client.HTTPClient.Get(proxy.URL + "/locks/fill")
			if err != nil {
				t.Error(err)
				return
			}
			defer response.Body.Close()
			_, _ = io.Copy(io.Discard, response.Body)
		}()
	}
	filled.Wait()
	client.configure()
	client.gateways[0].silence.respondedAt = time.Now().Add(time.Hour) // As if other requests kept getting responses.

	lease := &Lease{client: client, timing: timingOf(time.Minute)}
	if result := lease.renewWithHedges(ctx, 0); result.failure != nil {
		t.Fatal(result.failure)
	}
	if _, err := client.Get(ctx, "a"); err != nil {
		t.Fatal(err)
	}
}

func TestOnlyALateRequestOnAnOldConnectionDropsTheIdleOnes(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPut {
			<-r.Context().Done()
		}
		_, _ = io.WriteString(w, `{}`)
	}))
	defer server.Close()
	client := &Client{Servers: []string{server.URL}, HTTPClient: server.Client()}
	if _, err := client.Get(context.Background(), "a"); err != nil {
		t.Fatal(err)
	}
	for _, isNew := range []bool{true, false} {
		late := request{method: http.MethodPut, path: "/locks/a", timeout: time.Second, skipsPool: isNew}
		if client.send(context.Background(), late, new(leaseBody)) == nil {
			t.Fatal("the request has succeeded")
		}
		if isKept := client.gateways[0].silence.began.IsZero(); isKept != isNew {
			t.Errorf("on a new connection: %v; the idle ones are kept: %v", isNew, isKept)
		}
	}
}
