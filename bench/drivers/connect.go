// Command connect sends one request on each of many new connections. See ../handshakes.py.
package main

import (
	"fmt"
	"log"
	"net/http"
	"os"
	"strconv"
)

func main() {
	count, err := strconv.Atoi(os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	for range count {
		response, err := client.Get(os.Args[1])
		if err != nil {
			log.Fatal(err)
		}
		response.Body.Close()
		if response.TLS.HelloRetryRequest {
			fmt.Println(response.TLS.CurveID, "after a retry")
		} else {
			fmt.Println(response.TLS.CurveID)
		}
	}
}
