package tercet

import (
	"context"
	"io"
	"math"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	v1 "tercet/v1"
)

// stream is one call with many answers.
type stream struct {
	conn       *Conn
	call       grpc.ClientStream
	cancel     context.CancelFunc
	hasMessage bool
}

// open returns when the node has begun its answer. The stream outlives ctx, which limits only the opening.
func (conn *Conn) open(ctx context.Context, node *grpc.ClientConn, method string, request proto.Message) (*stream, error) {
	own, cancel := context.WithCancel(conn.withEpoch(context.Background()))
	opened := &stream{conn: conn, cancel: cancel}
	err := opened.within(ctx, func() (err error) {
		if opened.call, err = node.NewStream(own, &grpc.StreamDesc{ServerStreams: true}, "/tercet.v1.Ledger/"+method); err == nil {
			// If these fail, the first receive says why.
			opened.call.SendMsg(request)
			opened.call.CloseSend()
			opened.call.Header()
		}
		return err
	})
	if err != nil {
		cancel()
	}
	return opened, err
}

var errSilence = status.Error(codes.DeadlineExceeded, "the stream is silent")

// within ends the stream if wait takes longer than an attempt may, or ctx ends.
func (opened *stream) within(ctx context.Context, wait func() error) error {
	ctx, cancel := context.WithTimeout(ctx, opened.conn.AttemptTimeout)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- wait() }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		opened.cancel()
		<-done
		return errSilence
	}
}

// receive returns io.EOF behind the last message.
func (opened *stream) receive(ctx context.Context, message proto.Message) error {
	err := opened.within(ctx, func() error { return opened.call.RecvMsg(message) })
	header, _ := opened.call.Header()
	return opened.conn.inNewestEpoch(err, header)
}

// collect merges all messages of a stream. One that breaks off is begun again, so the answer is whole and from one node.
func (conn *Conn) collect(ctx context.Context, method string, request, whole proto.Message) error {
	return conn.repeat(ctx, false, func(ctx context.Context, node *grpc.ClientConn) error {
		proto.Reset(whole)
		opened, err := conn.open(ctx, node, method, request)
		defer opened.cancel()
		for err == nil {
			part := whole.ProtoReflect().New().Interface()
			if err = opened.receive(ctx, part); err == io.EOF {
				if !belongs(request, whole) {
					return errForeign
				}
				return nil
			}
			proto.Merge(whole, part)
		}
		return err
	})
}

// Statement returns an account's whole statement, or with PageSize one page of it.
func (conn *Conn) Statement(ctx context.Context, request *v1.GetStatementRequest) (*v1.GetStatementResponse, error) {
	whole := &v1.GetStatementResponse{}
	return whole, conn.collect(ctx, "GetStatement", request, whole)
}

// Find returns all entries with one of some references.
func (conn *Conn) Find(ctx context.Context, request *v1.FindEntriesRequest) (*v1.FindEntriesResponse, error) {
	whole := &v1.FindEntriesResponse{}
	return whole, conn.collect(ctx, "FindEntries", request, whole)
}

// Cursor names the last entry that a reader has given. The zero value is the beginning.
type Cursor struct {
	Seq       uint64
	ChainHash []byte
}

// Reader gives entries in order, each once, over as many calls as it takes. It belongs to one goroutine.
type Reader struct {
	Cursor Cursor

	conn    *Conn
	journal string
	isTail  bool
	// GEO: every call asks for it, and a message of another class is for another request.
	class v1.DurabilityClass
	// The head at which a read has begun.
	last    uint64
	opened  *stream
	waiting []*v1.StoredEntry
}

// Read returns a reader of the entries behind a cursor, up to the present head.
func (conn *Conn) Read(journal string, after Cursor) *Reader {
	return &Reader{Cursor: after, conn: conn, journal: journal}
}

// Tail returns a reader of the entries behind a cursor, and of all later ones.
func (conn *Conn) Tail(journal string, after Cursor) *Reader {
	return &Reader{Cursor: after, conn: conn, journal: journal, isTail: true}
}

// SafeRead is a Read of what every site holds.
func (conn *Conn) SafeRead(journal string, after Cursor) *Reader {
	return &Reader{Cursor: after, conn: conn, journal: journal, class: v1.DurabilityClass_GEO}
}

// SafeTail is a Tail that gives an entry only when every site holds it, so that a takeover by an intact site keeps it. It waits while a
// site is away.
func (conn *Conn) SafeTail(journal string, after Cursor) *Reader {
	return &Reader{Cursor: after, conn: conn, journal: journal, isTail: true, class: v1.DurabilityClass_GEO}
}

// SafeHead returns the newest seq that the asked node knows to be in every site, or 0. Another node may know less.
func (conn *Conn) SafeHead(ctx context.Context, journal string) (head uint64, err error) {
	// From the highest seq, there is only the first message.
	request := &v1.ReadRequest{Journal: journal, FromSeq: math.MaxUint64, DurabilityClass: v1.DurabilityClass_GEO}
	err = conn.repeat(ctx, false, func(ctx context.Context, node *grpc.ClientConn) error {
		opened, err := conn.open(ctx, node, "Read", request)
		defer opened.cancel()
		first := &v1.ReadResponse{}
		if err == nil {
			err = opened.receive(ctx, first)
		}
		if err == io.EOF || err == nil && first.DurabilityClass != v1.DurabilityClass_GEO {
			return errForeign
		} else if err == nil {
			head = first.HeadSeq
		}
		return err
	})
	return head, err
}

// Next waits for the next entry. It returns io.EOF behind the last one of a read, and the refusal HISTORY_FORKED if a takeover has gone
// on without the cursor's entry.
func (reader *Reader) Next(ctx context.Context) (*v1.StoredEntry, error) {
	for len(reader.waiting) == 0 {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if !reader.isTail && reader.last != 0 && reader.Cursor.Seq >= reader.last {
			return nil, io.EOF
		}
		// A stream that breaks or is silent is opened again. A refusal that stands comes again then.
		if reader.opened != nil && reader.receive(ctx) == nil {
			continue
		}
		isOver := false
		err := reader.conn.repeat(ctx, false, func(ctx context.Context, node *grpc.ClientConn) error {
			err := reader.reopen(ctx, node)
			if isOver = err == io.EOF && !reader.isTail && reader.Cursor.Seq >= reader.last; isOver {
				return nil
			}
			return err
		})
		if err != nil {
			return nil, err
		} else if isOver {
			return nil, io.EOF
		}
	}
	entry := reader.waiting[0]
	reader.waiting, reader.Cursor = reader.waiting[1:], Cursor{entry.Seq, entry.ChainHash}
	return entry, nil
}

// reopen is one attempt. It has succeeded when entries have come, or a tail has stayed open for a second.
func (reader *Reader) reopen(ctx context.Context, node *grpc.ClientConn) error {
	from, after := reader.Cursor.Seq+1, reader.Cursor.ChainHash
	method, request := "Read", proto.Message(&v1.ReadRequest{
		Journal: reader.journal, FromSeq: from, ToSeq: reader.last, AfterChainHash: after, DurabilityClass: reader.class})
	if reader.isTail {
		method, request = "Tail", &v1.TailRequest{Journal: reader.journal, FromSeq: from, AfterChainHash: after, DurabilityClass: reader.class}
	}
	opened, err := reader.conn.open(ctx, node, method, request)
	if err != nil {
		return err
	}
	reader.opened = opened
	for begun := time.Now(); len(reader.waiting) == 0; {
		if err := reader.receive(ctx); err != nil {
			// A safe tail begins with a message.
			hasBegun := opened.hasMessage || reader.class != v1.DurabilityClass_GEO
			if reader.isTail && err == errSilence && hasBegun && time.Since(begun) >= time.Second {
				return nil
			}
			return err
		}
	}
	return nil
}

// receive takes one message. After an error the stream is closed.
func (reader *Reader) receive(ctx context.Context) error {
	message := &v1.ReadResponse{}
	err := reader.opened.receive(ctx, message)
	isEmptyRead := err == io.EOF && !reader.isTail && !reader.opened.hasMessage
	if reader.class == v1.DurabilityClass_GEO && (isEmptyRead || err == nil && message.DurabilityClass != reader.class) {
		err = errForeign
	}
	chainHash := reader.Cursor.ChainHash
	for at, entry := range message.Entries {
		if due := reader.Cursor.Seq + 1 + uint64(at); err == nil && entry.Seq != due {
			err = status.Errorf(codes.DataLoss, "the node has sent seq %d where %d was due", entry.Seq, due)
		} else if err == nil && !follows(chainHash, entry) {
			err = errForeign
		}
		chainHash = entry.ChainHash
	}
	if err != nil {
		reader.Close()
		return err
	}
	if reader.last == 0 {
		reader.last = message.HeadSeq
	}
	reader.waiting, reader.opened.hasMessage = message.Entries, true
	return nil
}

// Close ends the reader's call.
func (reader *Reader) Close() {
	if reader.opened != nil {
		reader.opened.cancel()
		reader.opened = nil
	}
}
