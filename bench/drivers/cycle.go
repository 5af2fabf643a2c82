// Command cycle times cycles of the Go client. See ../kinds.py.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"slices"
	"time"

	redlockd "github.com/redlockd/redlockd/clients/go"
)

type order struct {
	Plain, Shared bool
	Keys          []string
	Limit, Cycles int
	Metadata      map[string]string
}

var locks redlockd.Client

func main() {
	for orders := json.NewDecoder(os.Stdin); orders.More(); {
		var next order
		check(orders.Decode(&next))
		times := make([]time.Duration, next.Cycles)
		for index := range times {
			begun := time.Now()
			cycle(next)
			times[index] = time.Since(begun)
		}
		slices.Sort(times)
		fmt.Println(times[len(times)/2].Microseconds())
	}
}

func cycle(next order) {
	if next.Plain {
		url := os.Getenv("REDLOCKD_SERVER") + "/locks/" + next.Keys[0]
		send("DELETE", url, send("POST", url, ""))
		return
	}
	options := []redlockd.Option{redlockd.Metadata(next.Metadata)}
	if next.Shared {
		options = append(options, redlockd.Shared())
	}
	if next.Limit > 0 {
		options = append(options, redlockd.Slots(next.Limit))
	}
	var lease *redlockd.Lease
	var err error
	if len(next.Keys) > 1 {
		_, lease, err = locks.LockAll(context.Background(), next.Keys, options...)
	} else {
		_, lease, err = locks.Lock(context.Background(), next.Keys[0], options...)
	}
	check(err)
	check(lease.Unlock())
}

// send returns the lease id in the response.
func send(method, url, leaseID string) string {
	request, err := http.NewRequest(method, url, nil)
	check(err)
	if leaseID != "" {
		request.Header.Set("Lease-Id", leaseID)
	}
	response, err := http.DefaultClient.Do(request)
	check(err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	check(err)
	if response.StatusCode != http.StatusOK {
		log.Fatalf("%s", body)
	}
	var lease struct {
		ID string `json:"lease_id"`
	}
	check(json.Unmarshal(body, &lease))
	return lease.ID
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
