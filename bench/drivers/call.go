// Command call makes the calls of the pressure benchmark with the Go client. See ../callers.py.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	redlockd "github.com/redlockd/redlockd/clients/go"
)

var locks redlockd.Client

func main() {
	for keys := bufio.NewScanner(os.Stdin); keys.Scan(); {
		go call(keys.Text())
	}
}

func call(key string) {
	fmt.Println("started", key)
	isKept, ttl := strings.HasPrefix(key, "held/"), 30*time.Second
	if isKept {
		ttl, _ = time.ParseDuration(os.Getenv("HELD_SECONDS") + "s")
	}
	err := locks.Do(context.Background(), key, func(held context.Context) error {
		fmt.Println("granted", key)
		if isKept {
			<-held.Done()
		}
		return nil
	}, redlockd.TTL(ttl), redlockd.Wait(5*time.Second))
	if err != nil {
		fmt.Println("failed", key)
	}
}
