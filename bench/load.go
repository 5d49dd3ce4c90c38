// The Go client's load for `tercet-bench commands`: an adapter with only the commands `connect` and `load` of chaos/CLIENTS.md.
//
//	proto/clients/go/build bench/load.go
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"tercet/tercet"
	v1 "tercet/v1"
)

type command struct {
	Op         string
	Nodes      []struct{ Endpoint string }
	Request    json.RawMessage
	Callers    int
	DurationMs time.Duration `json:"duration_ms"`
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	var ledger v1.LedgerClient
	for in := json.NewDecoder(os.Stdin); in.More(); {
		var asked command
		check(in.Decode(&asked))
		if asked.Op == "load" {
			fmt.Printf(`{"outcome":"ok","response":{"requests":%d}}`+"\n", load(ledger, asked))
			continue
		}
		var endpoints []string
		for _, node := range asked.Nodes {
			endpoints = append(endpoints, node.Endpoint)
		}
		conn, err := tercet.Dial("", endpoints...)
		check(err)
		ledger = v1.NewLedgerClient(conn)
		fmt.Println(`{"outcome":"ok"}`)
	}
}

// load returns the number of acknowledged requests.
func load(ledger v1.LedgerClient, asked command) int64 {
	template, end := &v1.AppendRequest{}, time.Now().Add(asked.DurationMs*time.Millisecond)
	check(protojson.Unmarshal(asked.Request, template))
	var requests atomic.Int64
	var callers sync.WaitGroup
	for caller := 0; caller < asked.Callers; caller++ {
		callers.Add(1)
		go func(caller int) {
			defer callers.Done()
			for count := 0; time.Now().Before(end); count++ {
				request := proto.Clone(template).(*v1.AppendRequest)
				suffix := fmt.Sprintf("-%d-%d", caller, count)
				for _, entry := range request.Entries {
					entry.Key += suffix
				}
				_, err := ledger.Append(context.Background(), request)
				check(err)
				requests.Add(1)
			}
		}(caller)
	}
	callers.Wait()
	return requests.Load()
}
