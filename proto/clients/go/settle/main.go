// Settles from a program, in the journal settle-go: settle ENDPOINT,ENDPOINT... [CERTS]. Each run fills and settles one session.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strings"

	"tercet/tercet"
	v1 "tercet/v1"
)

const journal, date = "settle-go", "2026-01-05"

// The bank ICBK has two POSITION accounts.
var accounts = []string{"ICBK-1", "ICBK-2", "BKCH"}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	if len(os.Args) < 2 {
		log.Fatal("usage: settle ENDPOINT,ENDPOINT... [CERTS]")
	}
	conn := must(tercet.Dial(append(os.Args, "")[2], strings.Split(os.Args[1], ",")...))
	defer conn.Close()
	ctx, ledger := context.Background(), v1.NewLedgerClient(conn)
	setUp(ctx, ledger)
	pay(ctx, ledger)
	for _, unsettled := range must(conn.UnsettledSessions(ctx, journal)) {
		for _, currency := range unsettled.Currencies {
			settle(ctx, ledger, unsettled.Session.Number, currency)
		}
	}
	for _, account := range accounts {
		fmt.Println("balance:", account, balance(ctx, ledger, account).Balance)
	}
	fmt.Println("unsettled:", len(must(conn.UnsettledSessions(ctx, journal))))
}

func book(ctx context.Context, ledger v1.LedgerClient, entry *v1.Entry) {
	must(ledger.Append(ctx, &v1.AppendRequest{Journal: journal, Entries: []*v1.Entry{entry}}))
}

func balance(ctx context.Context, ledger v1.LedgerClient, account string) *v1.Balance {
	return must(ledger.GetBalances(ctx, &v1.GetBalancesRequest{Journal: journal, Account: account})).Balances[0]
}

func setUp(ctx context.Context, ledger v1.LedgerClient) {
	must(ledger.CreateJournal(ctx, &v1.CreateJournalRequest{Name: journal, BusinessDate: date, Currencies: []*v1.Currency{{Code: "CNY"}}}))
	house := &v1.AccountRule{Account: "house", Role: v1.AccountRule_SETTLEMENT}
	book(ctx, ledger, &v1.Entry{Key: "declare-house", Kind: v1.Entry_ACCOUNT, BusinessDate: date, Body: &v1.Entry_Account{Account: house}})
	for _, account := range accounts {
		book(ctx, ledger, tercet.DeclarePosition("declare-"+account, date, account, strings.Split(account, "-")[0], "CNY", -200_000))
	}
}

func pay(ctx context.Context, ledger v1.LedgerClient) {
	session := must(ledger.GetSession(ctx, &v1.GetSessionRequest{Journal: journal})).Number
	book(ctx, ledger, tercet.Payment(fmt.Sprint("out-", session), date, "ICBK-1", "BKCH", 8_000, "CNY"))
	back := tercet.Payment(fmt.Sprint("back-", session), date, "BKCH", "ICBK-2", 5_000, "CNY")
	least := &v1.Condition_BalanceAtLeast{Account: "BKCH", Currency: "CNY", Amount: 10_000}
	_, err := ledger.Append(ctx, tercet.Conditional(journal, []*v1.Condition{{Kind: &v1.Condition_BalanceAtLeast_{BalanceAtLeast: least}}}, back))
	var refusal *tercet.Refused
	if errors.As(err, &refusal) {
		fmt.Println("refused:", refusal.Reason, refusal.Field)
	} else if err != nil {
		log.Fatal(err)
	}
	// The failed condition has not used up the key.
	read := balance(ctx, ledger, "BKCH")
	sums := &v1.Condition_AccountUnchanged{Account: read.Account, Currency: read.Currency, Debits: read.Debits, Credits: read.Credits}
	must(ledger.Append(ctx, tercet.Conditional(journal, []*v1.Condition{{Kind: &v1.Condition_AccountUnchanged_{AccountUnchanged: sums}}}, back)))
	closing := &v1.Entry_Session{Session: &v1.SessionClose{Number: session}}
	book(ctx, ledger, &v1.Entry{Key: fmt.Sprint("close-", session), Kind: v1.Entry_SESSION, BusinessDate: date, Body: closing})
}

// isCovered reports whether a bank has defaulted, so that money moves by the cover's instructions instead of the nets.
func isCovered(plan *v1.SettlementPlan) bool {
	for _, risk := range plan.Risks {
		if risk.Kind == v1.SettlementRisk_COVERED {
			return true
		}
	}
	return false
}

func isClear(plan *v1.SettlementPlan) bool {
	for _, risk := range plan.Risks {
		if risk.Blocks {
			return false
		}
	}
	return !isCovered(plan)
}

func settle(ctx context.Context, ledger v1.LedgerClient, session uint32, currency string) {
	request := &v1.PlanSettlementRequest{Journal: journal, Session: session, Currency: currency}
	plan := must(ledger.PlanSettlement(ctx, request))
	if isClear(plan) && plan.Prepare != nil {
		must(ledger.Append(ctx, plan.Prepare))
		// Only a new plan shows whether PREPARED is at the remote site, and what has happened meanwhile.
		plan = must(ledger.PlanSettlement(ctx, request))
	}
	for _, risk := range plan.Risks {
		fmt.Fprintln(os.Stderr, "risk:", risk.Message)
	}
	if plan.Stage != v1.Settlement_PREPARED || !isClear(plan) {
		log.Fatalf("session %d needs an operator's decision", session)
	}
	for _, net := range plan.Nets {
		fmt.Println("net:", net.Account, net.Participant, net.Net)
	}
	fmt.Println("pay in:", plan.PayIn, "pay out:", plan.PayOut)
	// Here the central bank moves the money, and gives the reference.
	request.Reference = fmt.Sprintf("RTGS-%d-%s", session, currency)
	plan = must(ledger.PlanSettlement(ctx, request))
	if isCovered(plan) {
		log.Fatalf("session %d was covered meanwhile, so an operator must finish it", session)
	}
	if plan.Finalise != nil {
		must(ledger.Append(ctx, plan.Finalise))
	}
}
