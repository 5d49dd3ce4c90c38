package tercet

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"

	v1 "tercet/v1"
)

// Each call brings one entry and breaks. The second has another class.
func TestASafeTailKeepsItsClassAndTakesNoMessageOfAnother(t *testing.T) {
	var calls atomic.Int64
	reader := serve(t, func(_ string, stream grpc.ServerStream) error {
		request := &v1.TailRequest{}
		stream.RecvMsg(request)
		message := &v1.ReadResponse{DurabilityClass: request.DurabilityClass}
		stream.SendMsg(message)
		call := calls.Add(1)
		if call == 2 {
			message.DurabilityClass = v1.DurabilityClass_CITY
		}
		message.Entries = []*v1.StoredEntry{{Seq: request.FromSeq, RecordedAtUs: call}}
		return stream.SendMsg(message)
	}).SafeTail("j", Cursor{})
	for at, call := range []int64{1, 3} {
		if entry, err := reader.Next(context.Background()); err != nil || entry.Seq != uint64(at+1) || entry.RecordedAtUs != call {
			t.Fatal(entry, err)
		}
	}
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
