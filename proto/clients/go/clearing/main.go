// A clearing day in the journal clearing-go: clearing ENDPOINT,ENDPOINT... [CERTS]. Running it again books nothing twice.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"strings"

	"tercet/tercet"
	v1 "tercet/v1"
)

const journal, date = "clearing-go", "2026-01-05"

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	if len(os.Args) < 2 {
		log.Fatal("usage: clearing ENDPOINT,ENDPOINT... [CERTS]")
	}
	conn := must(tercet.Dial(append(os.Args, "")[2], strings.Split(os.Args[1], ",")...))
	defer conn.Close()
	ctx, ledger := context.Background(), v1.NewLedgerClient(conn)
	book := func(entries ...*v1.Entry) (*v1.AppendResponse, error) {
		return ledger.Append(ctx, &v1.AppendRequest{Journal: journal, Entries: entries})
	}
	must(ledger.CreateJournal(ctx, &v1.CreateJournalRequest{Name: journal, BusinessDate: date, Currencies: []*v1.Currency{{Code: "CNY"}}}))
	for _, bank := range []string{"ICBK", "BKCH"} {
		must(book(tercet.DeclarePosition("declare-"+bank, date, bank, bank, "CNY", -200_000)))
	}

	order := tercet.Payment("order-1", date, "ICBK", "BKCH", 125_000, "CNY")
	order.References = &v1.References{EndToEndId: "E2E-1"}
	receipt := must(book(order)).Receipts[0]
	fmt.Println("booked as", receipt.Seq)
	var refusal *tercet.Refused
	if _, err := book(tercet.Payment("order-2", date, "ICBK", "BKCH", 80_000, "CNY")); errors.As(err, &refusal) {
		fmt.Println("refused:", refusal.Reason, "by", refusal.Metadata["short_by"])
	} else {
		log.Fatal("a payment beyond the debit cap gave ", err)
	}

	tail := conn.Tail(journal, tercet.Cursor{Seq: receipt.Seq, ChainHash: receipt.ChainHash})
	defer tail.Close()
	must(book(&v1.Entry{Key: "close-1", Kind: v1.Entry_SESSION, BusinessDate: date, Body: &v1.Entry_Session{Session: &v1.SessionClose{Number: 1}}}))
	fmt.Println("tail:", must(tail.Next(ctx)).Entry.Key)

	for _, position := range must(ledger.GetPositions(ctx, &v1.GetPositionsRequest{Journal: journal, Session: 1})).Positions {
		fmt.Println("position:", position.Participant, position.Position)
	}
	for _, line := range must(conn.Statement(ctx, &v1.GetStatementRequest{Journal: journal, Account: "BKCH"})).Lines {
		fmt.Println("statement:", line.Key, line.Side, line.Amount)
	}
	for _, found := range must(conn.Find(ctx, &v1.FindEntriesRequest{Journal: journal, References: []string{"E2E-1"}})).Entries {
		fmt.Println("found:", found.Entry.Key)
	}
	reader := conn.Read(journal, tercet.Cursor{})
	defer reader.Close()
	for entry, err := reader.Next(ctx); err != io.EOF; entry, err = reader.Next(ctx) {
		fmt.Println("read:", must(entry, err).Entry.Key)
	}
}
