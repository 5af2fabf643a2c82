package redlockd_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"time"

	redlockd "github.com/redlockd/redlockd/clients/go"
	"github.com/redlockd/redlockd/clients/go/redlockdtest"
)

// The examples use a gateway in memory. In a program, write redlockd.New("https://locks.example.com").
var locks = redlockdtest.NewGateway().Client()

func Example() {
	ctx := context.Background()
	held, lease, err := locks.Lock(ctx, "accounts/7", redlockd.Wait(10*time.Second))
	if err != nil {
		panic(err)
	}
	defer lease.Unlock()

	// Do the work with held, and let the data refuse smaller fencing tokens:
	//   db.ExecContext(held, "UPDATE account SET balance = $1, fence = $2 WHERE id = 7 AND fence <= $2", 90, lease.Token)
	// If that changes no row, a later holder has written: stop.
	fmt.Println("held:", held.Err() == nil)

	// The result says if the lock was lost meanwhile.
	fmt.Println("lost:", lease.Unlock())
	// Output:
	// held: true
	// lost: <nil>
}

func ExampleClient_Do() {
	err := locks.Do(context.Background(), "nightly-report", func(ctx context.Context) error {
		fmt.Println("working, with a token:", redlockd.Token(ctx) > 0)
		return nil
	})
	fmt.Println(err)
	// Output:
	// working, with a token: true
	// <nil>
}

func ExampleTry() {
	ctx := context.Background()
	_, lease, err := locks.Lock(ctx, "deploy", redlockd.Owner("ada"))
	if err != nil {
		panic(err)
	}
	defer lease.Unlock()

	_, _, err = locks.Lock(ctx, "deploy", redlockd.Try())
	var held *redlockd.Error
	if errors.Is(err, redlockd.ErrLocked) && errors.As(err, &held) {
		fmt.Println("now it is the turn of", held.Holder.Owner)
	}
	// Output: now it is the turn of ada
}

func ExampleSlots() {
	_, lease, err := locks.Lock(context.Background(), "imports", redlockd.Slots(3))
	if err != nil {
		panic(err)
	}
	defer lease.Unlock()
	fmt.Println("slot", lease.Slot, "of 3")
	// Output: slot 1 of 3
}

func ExampleClient_LockAll() {
	held, lease, err := locks.LockAll(context.Background(), []string{"accounts/7", "accounts/9"})
	if err != nil {
		panic(err)
	}
	defer lease.Unlock()
	fmt.Println(lease.Keys, held.Err())
	// Output: [accounts/7 accounts/9] <nil>
}

func ExampleClient_Lead() {
	ctx, shutDown := context.WithCancel(context.Background())
	err := locks.Lead(ctx, "leader/billing", func(ctx context.Context) error {
		fmt.Println("this process is the leader")
		shutDown() // Here, the first turn ends with the program.
		<-ctx.Done()
		return nil
	})
	fmt.Println(err)
	// Output:
	// this process is the leader
	// <nil>
}

func ExampleClient_List() {
	_, lease, err := locks.Lock(context.Background(), "orders/42", redlockd.Owner("ada"))
	if err != nil {
		panic(err)
	}
	defer lease.Unlock()
	for lock, err := range locks.List(context.Background(), "orders/") {
		if err != nil {
			panic(err)
		}
		fmt.Println(lock.Key, "is held by", lock.Holders[0].Owner)
	}
	// Output: orders/42 is held by ada
}

// An HTTP handler that lets one request at a time change an order.
func Example_handler() {
	http.HandleFunc("POST /orders/{id}", func(w http.ResponseWriter, r *http.Request) {
		err := locks.Do(r.Context(), "orders/"+r.PathValue("id"), func(ctx context.Context) error {
			fmt.Fprintln(w, "changed")
			return nil
		}, redlockd.Wait(5*time.Second))
		if errors.Is(err, redlockd.ErrLocked) {
			http.Error(w, "another request changes this order", http.StatusConflict)
		} else if err != nil {
			http.Error(w, "try again later", http.StatusServiceUnavailable)
		}
	})

	answer := httptest.NewRecorder()
	http.DefaultServeMux.ServeHTTP(answer, httptest.NewRequest("POST", "/orders/42", nil))
	fmt.Print(answer.Body)
	// Output: changed
}
