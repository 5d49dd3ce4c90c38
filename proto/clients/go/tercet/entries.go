package tercet

import v1 "tercet/v1"

// Payment debits the payer's account and credits the payee's. The amount is in minor units.
func Payment(key, businessDate, payer, payee string, amount int64, currency string) *v1.Entry {
	return &v1.Entry{Key: key, Kind: v1.Entry_PAYMENT, BusinessDate: businessDate, Postings: []*v1.Posting{
		{Account: payer, Side: v1.Posting_DEBIT, Amount: amount, Currency: currency},
		{Account: payee, Side: v1.Posting_CREDIT, Amount: amount, Currency: currency},
	}}
}
