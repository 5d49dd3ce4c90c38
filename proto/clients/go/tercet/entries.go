package tercet

import (
	"math"

	v1 "tercet/v1"
)

const (
	// NoFloor, as the floor of a Limit, lets the balance fall without limit.
	NoFloor int64 = math.MinInt64
	// NoCeiling, as its ceiling, removes the ceiling.
	NoCeiling int64 = math.MaxInt64
)

// DeclarePosition declares a participant's POSITION account. The floor is its lowest balance: a debit cap is negative.
func DeclarePosition(key, businessDate, account, participant, currency string, floor int64) *v1.Entry {
	limits := []*v1.Limit{{Currency: currency, Floor: &floor}}
	rule := &v1.AccountRule{Account: account, Participant: participant, Role: v1.AccountRule_POSITION, Limits: limits}
	return &v1.Entry{Key: key, Kind: v1.Entry_ACCOUNT, BusinessDate: businessDate, Body: &v1.Entry_Account{Account: rule}}
}

// Payment debits the payer's account and credits the payee's. The amount is in minor units.
func Payment(key, businessDate, payer, payee string, amount int64, currency string) *v1.Entry {
	return &v1.Entry{Key: key, Kind: v1.Entry_PAYMENT, BusinessDate: businessDate, Postings: []*v1.Posting{
		{Account: payer, Side: v1.Posting_DEBIT, Amount: amount, Currency: currency},
		{Account: payee, Side: v1.Posting_CREDIT, Amount: amount, Currency: currency},
	}}
}
