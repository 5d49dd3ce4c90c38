package tercet

import (
	"context"
	"encoding/hex"
	"net"
	"path"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/emptypb"

	v1 "tercet/v1"
)

// serve returns a connection to a server that answers the methods of Ledger by this script.
func serve(t *testing.T, script func(method string, stream grpc.ServerStream) error) *Conn {
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ interface{}, stream grpc.ServerStream) error {
		if method, _ := grpc.MethodFromServerStream(stream); path.Dir(method) == "/tercet.v1.Ledger" {
			return script(path.Base(method), stream)
		}
		return stream.SendMsg(&emptypb.Empty{})
	}))
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go server.Serve(listener)
	t.Cleanup(server.Stop)
	conn, err := Dial("", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	return conn
}

// An append is repeated until its own receipt comes. The entry is the worked example of WIRE.md.
func TestOnlyTheReceiptOfTheRequestIsASuccess(t *testing.T) {
	entry := Payment("ord-29401", "2026-03-02", "SENDER", "清算行", 245200, "CZK")
	entry.Payload, entry.References = []byte("rent"), &v1.References{EndToEndId: "E2E-7", Uetr: "eb6305c9-1f7f-49de-aed0-16487c27b42d"}
	content, _ := hex.DecodeString("8fe1964bcb9ca832a6729b98f5e488dc25fbeec55c3e10cce32014cd11ca4d8e")
	answers := make(chan []*v1.Receipt, 6)
	answers <- nil
	answers <- []*v1.Receipt{{Seq: 1}}
	answers <- []*v1.Receipt{{Seq: 2, Journal: "j", Key: "other", ContentHash: content}}
	answers <- []*v1.Receipt{{Seq: 3, Journal: "other", Key: entry.Key, ContentHash: content}}
	answers <- []*v1.Receipt{{Seq: 4, Journal: "j", Key: entry.Key, ContentHash: make([]byte, 32)}}
	answers <- []*v1.Receipt{{Seq: 5, Journal: "j", Key: entry.Key, ContentHash: content}}
	close(answers)
	conn := serve(t, func(_ string, stream grpc.ServerStream) error {
		return stream.SendMsg(&v1.AppendResponse{Receipts: <-answers})
	})
	answer, err := v1.NewLedgerClient(conn).Append(context.Background(), &v1.AppendRequest{Journal: "j", Entries: []*v1.Entry{entry}})
	if err != nil || len(answer.Receipts) != 1 || answer.Receipts[0].Seq != 5 {
		t.Fatal(answer, err)
	}
}

func TestRowsThatWereNotAskedForGiveAnAnswerAway(t *testing.T) {
	group := uint32(0)
	holds := &v1.ListHoldsResponse{Holds: []*v1.Hold{{Postings: Payment("k", "2026-01-05", "A", "B", 1, "CNY").Postings}}}
	found := &v1.FindEntriesResponse{Entries: []*v1.StoredEntry{{Entry: &v1.Entry{References: &v1.References{Uetr: "eb63"}}}}}
	hold := &v1.Entry{Key: "h", Kind: v1.Entry_HOLD, References: &v1.References{Uetr: "eb63"}}
	followed := &v1.FindEntriesResponse{Entries: []*v1.StoredEntry{{Entry: hold}, {Entry: &v1.Entry{Key: "p", Link: &v1.Link{Key: "h"}}}}}
	statement := &v1.GetStatementResponse{Closing: []*v1.DayBalance{{Currency: "CNY"}}}
	plan := &v1.SettlementPlan{Session: &v1.Session{Number: 2}, Currency: "CNY", Finalise: &v1.AppendRequest{Journal: "j"}}
	for _, row := range []struct{ answer, own, other interface{} }{
		{holds, &v1.ListHoldsRequest{Account: "B"}, &v1.ListHoldsRequest{Account: "C"}},
		{found, &v1.FindEntriesRequest{References: []string{"EB63"}}, &v1.FindEntriesRequest{References: []string{"other"}}},
		{followed, &v1.FindEntriesRequest{References: []string{"eb63"}, FollowHolds: true}, &v1.FindEntriesRequest{References: []string{"eb63"}}},
		{statement, &v1.GetStatementRequest{Currency: "CNY"}, &v1.GetStatementRequest{Currency: "EUR"}},
		{plan, &v1.PlanSettlementRequest{Journal: "j", Session: 2}, &v1.PlanSettlementRequest{Journal: "j", Session: 3}},
		{plan, &v1.PlanSettlementRequest{Journal: "j", Currency: "CNY"}, &v1.PlanSettlementRequest{Journal: "j", Currency: "EUR"}},
		{plan, &v1.PlanSettlementRequest{Journal: "j"}, &v1.PlanSettlementRequest{Journal: "other"}},
		{&v1.ListJournalsResponse{Journals: []*v1.Journal{{Group: 1}}}, &v1.ListJournalsRequest{}, &v1.ListJournalsRequest{Group: &group}},
	} {
		if !belongs(row.own, row.answer) || belongs(row.other, row.answer) {
			t.Error(row)
		}
	}
}
