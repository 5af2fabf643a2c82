// Command work runs workers that compete for one semaphore or lock. See ../contention.py.
//
// Each worker uses one of the gateways in the arguments, and asks again as soon as it has released. For each job it prints when it
// asked, was granted and ended, in seconds since the start.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"

	redlockd "github.com/redlockd/redlockd/clients/go"
)

var (
	key     = flag.String("key", "k", "the name of the semaphore or lock")
	slots   = flag.Int("slots", 0, "the limit of the semaphore, or 0 for a lock")
	workers = flag.Int("workers", 1, "the number of workers that wait")
	triers  = flag.Int("triers", 0, "the number of further workers that only try, every 50 ms")
	job     = flag.Duration("job", 0, "the mean length of a job, which varies by half")
	length  = flag.Duration("length", time.Second, "how long the workers ask")
	isPlain = flag.Bool("plain", false, "send one request with wait, instead of using the client")
)

func main() {
	flag.Parse()
	http.DefaultTransport.(*http.Transport).MaxIdleConnsPerHost = *workers
	http.DefaultTransport.(*http.Transport).MaxIdleConns = 0
	var clients []*redlockd.Client
	for _, gateway := range flag.Args() {
		clients = append(clients, redlockd.New(gateway))
	}
	var running sync.WaitGroup
	start := time.Now()
	for worker := range *workers + *triers {
		running.Go(func() {
			for time.Since(start) < *length {
				visit(clients[worker%len(clients)], worker >= *workers, start)
			}
		})
	}
	running.Wait()
}

func visit(client *redlockd.Client, isTry bool, start time.Time) {
	kind, options := "wait", []redlockd.Option{redlockd.Wait(30 * time.Second)}
	if isTry {
		kind, options = "try", []redlockd.Option{redlockd.Try()}
	}
	if *slots > 0 {
		options = append(options, redlockd.Slots(*slots))
	}
	asked := time.Since(start)
	work := func(context.Context) error {
		granted := time.Since(start)
		time.Sleep(*job/2 + rand.N(*job+1))
		fmt.Println(kind, asked.Seconds(), granted.Seconds(), time.Since(start).Seconds())
		return nil
	}
	var err error
	if *isPlain && !isTry {
		err = withPlainHTTP(client.Servers[0], work)
	} else {
		err = client.Do(context.Background(), *key, work, options...)
	}
	if err != nil && !(isTry && errors.Is(err, redlockd.ErrLocked)) {
		log.Fatal(err)
	}
	if isTry {
		time.Sleep(50 * time.Millisecond)
	}
}

func withPlainHTTP(gateway string, work func(context.Context) error) error {
	target, options := gateway+"/locks/"+*key, "?wait=30s"
	if *slots > 0 {
		target, options = gateway+"/semaphores/"+*key, fmt.Sprint(options, "&limit=", *slots)
	}
	lease, err := send(http.MethodPost, target+options)
	if err != nil {
		return err
	}
	err = work(context.Background())
	_, released := send(http.MethodDelete, target+"?lease_id="+lease)
	return errors.Join(err, released)
}

// send returns the lease id in the response, if it has one.
func send(method, url string) (string, error) {
	request, err := http.NewRequest(method, url, nil)
	if err != nil {
		return "", err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	var body struct {
		LeaseID string `json:"lease_id"`
		Detail  string `json:"detail"`
	}
	err = json.NewDecoder(response.Body).Decode(&body)
	if response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s got %s: %s", method, response.Status, body.Detail)
	}
	return body.LeaseID, err
}
