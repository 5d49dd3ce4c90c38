// The adapter through which `tercet-chaos clients` drives the example. chaos/CLIENTS.md describes its lines.
package main

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"sync"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"tercet/tercet"
	v1 "tercet/v1"
)

type command struct {
	Op, Method, Certs string
	Nodes             []struct{ Endpoint string }
	Request           json.RawMessage
	Requests          []json.RawMessage
	DeadlineMs        time.Duration `json:"deadline_ms"`
	AttemptTimeoutMs  time.Duration `json:"attempt_timeout_ms"`
	CallbackMs        time.Duration `json:"callback_ms"`
}

type line = map[string]interface{}

var (
	conn   *tercet.Conn
	reader *tercet.Reader
)

func main() {
	for in, out := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout); in.More(); {
		var asked command
		if err := in.Decode(&asked); err != nil {
			log.Fatal(err)
		}
		if err := out.Encode(replyTo(context.Background(), asked)); err != nil {
			log.Fatal(err)
		}
	}
}

func replyTo(ctx context.Context, asked command) line {
	reply, err := carryOut(ctx, asked)
	var refusal *tercet.Refused
	switch {
	case err == nil:
	case err == io.EOF:
		reply = line{"outcome": "end"}
	case errors.As(err, &refusal):
		reply = line{"outcome": "refused", "reason": refusal.Reason, "field": refusal.Field}
		if refusal.Metadata != nil {
			reply["metadata"] = refusal.Metadata
		}
	case errors.Is(err, tercet.ErrUnreachable):
		reply = line{"outcome": "unreachable", "message": err.Error()}
	case errors.Is(err, tercet.ErrOutcomeUnknown):
		reply = line{"outcome": "unknown", "message": err.Error()}
	default:
		reply = line{"outcome": "invalid", "message": err.Error()}
	}
	return reply
}

func carryOut(ctx context.Context, asked command) (reply line, err error) {
	if reader != nil && (asked.Op == "connect" || asked.Op == "open") {
		reader.Close()
	}
	switch asked.Op {
	case "connect":
		if conn != nil {
			conn.Close()
		}
		var endpoints []string
		for _, node := range asked.Nodes {
			endpoints = append(endpoints, node.Endpoint)
		}
		if conn, err = tercet.Dial(asked.Certs, endpoints...); err == nil {
			conn.Deadline, conn.AttemptTimeout = asked.DeadlineMs*time.Millisecond, asked.AttemptTimeoutMs*time.Millisecond
		}
		return line{"outcome": "ok"}, err
	case "call":
		response, err := call(ctx, asked)
		if err != nil {
			return nil, err
		}
		return line{"outcome": "ok", "response": json.RawMessage(protojson.Format(response))}, nil
	case "appends":
		replies := make([]line, len(asked.Requests))
		var calls sync.WaitGroup
		for at, request := range asked.Requests {
			calls.Add(1)
			go func(at int, request json.RawMessage) {
				defer calls.Done()
				replies[at] = replyTo(ctx, command{Op: "call", Method: "Append", Request: request})
				time.Sleep(asked.CallbackMs * time.Millisecond)
			}(at, request)
		}
		calls.Wait()
		return line{"outcome": "ok", "response": line{"replies": replies}}, nil
	case "open":
		// A TailRequest has no field that a ReadRequest lacks.
		request := &v1.ReadRequest{}
		err = protojson.Unmarshal(asked.Request, request)
		open := conn.Read
		if asked.Method == "Tail" {
			open = conn.Tail
		}
		reader = open(request.Journal, tercet.Cursor{Seq: request.FromSeq - 1, ChainHash: request.AfterChainHash})
		return line{"outcome": "ok"}, err
	case "next":
		entry, err := reader.Next(ctx)
		if err != nil {
			return nil, err
		}
		cursor := line{"seq": reader.Cursor.Seq, "chain_hash": hex.EncodeToString(reader.Cursor.ChainHash)}
		return line{"outcome": "entry", "entry": json.RawMessage(protojson.Format(entry)), "cursor": cursor}, nil
	}
	return nil, fmt.Errorf("this adapter has no %s", asked.Op)
}

func call(ctx context.Context, asked command) (proto.Message, error) {
	method := v1.File_tercet_v1_ledger_proto.Services().ByName("Ledger").Methods().ByName(protoreflect.Name(asked.Method))
	request, response := empty(method.Input()), empty(method.Output())
	if err := protojson.Unmarshal(asked.Request, request); err != nil {
		return nil, err
	}
	switch request := request.(type) {
	case *v1.GetStatementRequest:
		return conn.Statement(ctx, request)
	case *v1.FindEntriesRequest:
		return conn.Find(ctx, request)
	}
	return response, conn.Invoke(ctx, "/tercet.v1.Ledger/"+asked.Method, request, response)
}

func empty(message protoreflect.MessageDescriptor) proto.Message {
	known, err := protoregistry.GlobalTypes.FindMessageByName(message.FullName())
	if err != nil {
		log.Fatal(err)
	}
	return known.New().Interface()
}
