package redlockd

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"
)

const crowd = 4 * maxHedging

// lateGateway delays first renewals and hedged requests until their channel is closed, or has a value for them.
type lateGateway struct {
	first, hedges chan struct{}
	guard         sync.Mutex
	requests      map[string]int
	hedged        chan struct{} // gets a value for each lease that hedges
}

func (g *lateGateway) RoundTrip(request *http.Request) (*http.Response, error) {
	g.guard.Lock()
	g.requests[request.URL.Path]++
	count := g.requests[request.URL.Path]
	g.guard.Unlock()
	ready := g.hedges
	switch count {
	case 1:
		ready = g.first
	case 2:
		g.hedged <- struct{}{}
	}
	select {
	case <-ready:
		return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(`{"fencing_token": 1}`))}, nil
	case <-request.Context().Done():
		return nil, request.Context().Err()
	}
}

// renewCrowd starts one renewal for each of many leases of one client.
func renewCrowd() (*lateGateway, <-chan renewal) {
	gateway := &lateGateway{
		first:    make(chan struct{}),
		hedges:   make(chan struct{}),
		requests: map[string]int{},
		hedged:   make(chan struct{}, crowd),
	}
	client := &Client{HTTPClient: &http.Client{Transport: gateway}}
	client.configure()
	results := make(chan renewal, crowd)
	for i := range crowd {
		lease := &Lease{client: client, timing: timingOf(time.Minute)}
		lease.target.path = fmt.Sprint("/locks/", i)
		go func() { results <- lease.renewWithHedges(context.Background(), 0) }()
	}
	return gateway, results
}

func TestABusyGatewayGetsHedgesForFewLeases(t *testing.T) {
	gateway, results := renewCrowd()
	for range maxHedging {
		<-gateway.hedged
	}
	for range crowd {
		gateway.first <- struct{}{}
		if result := <-results; result.failure != nil {
			t.Fatal(result.failure)
		}
	}
	if further := len(gateway.hedged); further > 0 {
		t.Errorf("%d leases have hedged", maxHedging+further)
	}
}

func TestEveryLostRenewalOfManyIsHedged(t *testing.T) {
	gateway, results := renewCrowd()
	for range maxHedging {
		<-gateway.hedged
	}
	close(gateway.hedges)
	for range crowd {
		if result := <-results; result.failure != nil {
			t.Fatal(result.failure)
		}
	}
}
