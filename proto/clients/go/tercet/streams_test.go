package tercet

import (
	"context"
	"errors"
	"testing"
	"time"

	"google.golang.org/grpc"

	v1 "tercet/v1"
)

func requireTooOld(t *testing.T, reader *Reader) {
	var refusal *Refused
	if entry, err := reader.Next(context.Background()); !errors.As(err, &refusal) || refusal.Reason != "LEVEL_REFUSED" {
		t.Fatal(entry, err)
	}
}

// Each call brings one entry and breaks. The third comes from an older node.
func TestASafeTailKeepsItsClassAndTakesNothingFromAnOlderNode(t *testing.T) {
	reader := serve(t, func(_ string, stream grpc.ServerStream) error {
		request := &v1.TailRequest{}
		stream.RecvMsg(request)
		message := &v1.ReadResponse{}
		if request.FromSeq < 3 {
			message.DurabilityClass = request.DurabilityClass
			stream.SendMsg(message)
		}
		message.Entries = []*v1.StoredEntry{{Seq: request.FromSeq}}
		return stream.SendMsg(message)
	}).SafeTail("j", Cursor{})
	for seq := uint64(1); seq < 3; seq++ {
		if entry, err := reader.Next(context.Background()); err != nil || entry.Seq != seq {
			t.Fatal(entry, err)
		}
	}
	requireTooOld(t, reader)
}

func TestAnOlderNodeWithoutEntriesIsRefusedToo(t *testing.T) {
	conn := serve(t, func(method string, stream grpc.ServerStream) error {
		stream.SendHeader(nil)
		if method == "Tail" {
			<-stream.Context().Done()
		}
		return nil
	})
	conn.AttemptTimeout = time.Second
	requireTooOld(t, conn.SafeRead("j", Cursor{}))
	requireTooOld(t, conn.SafeTail("j", Cursor{}))
}

func TestACancelledContextIsNotTheEndOfARead(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	reader := serve(t, func(_ string, stream grpc.ServerStream) error {
		if ctx.Err() == nil {
			cancel()
			<-stream.Context().Done()
		}
		return stream.SendMsg(&v1.ReadResponse{HeadSeq: 1, Entries: []*v1.StoredEntry{{Seq: 1}}})
	}).Read("j", Cursor{})
	if entry, err := reader.Next(ctx); !errors.Is(err, ErrUnreachable) {
		t.Fatal(entry, err)
	}
	if entry, err := reader.Next(context.Background()); err != nil || entry.Seq != 1 {
		t.Fatal(entry, err)
	}
}
