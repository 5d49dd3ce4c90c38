package tercet

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"strconv"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	v1 "tercet/v1"
)

// errForeign counts as a lost attempt: the request may have been carried out as well.
var errForeign = status.Error(codes.Unavailable, "the answer belongs to another request")

// belongs compares what an answer repeats of its request.
func belongs(request, response interface{}) bool {
	switch asked := request.(type) {
	case *v1.AppendRequest:
		return areReceiptsFor(asked, response.(*v1.AppendResponse))
	case *v1.AppendManyRequest:
		answers := response.(*v1.AppendManyResponse).Answers
		fits := len(answers) == len(asked.Requests)
		for at := 0; fits && at < len(answers); at++ {
			fits = answers[at].GetAppended() == nil || areReceiptsFor(asked.Requests[at], answers[at].GetAppended())
		}
		return fits
	case *v1.CreateJournalRequest:
		return response.(*v1.Journal).Name == asked.Name
	case *v1.GetJournalRequest:
		return response.(*v1.Journal).Name == asked.Name
	case *v1.GetEntryRequest:
		stored := response.(*v1.StoredEntry)
		return stored.Seq == asked.GetSeq() || stored.GetEntry().GetKey() == asked.GetKey()
	case *v1.GetAccountRequest:
		return response.(*v1.Account).GetRule().GetAccount() == asked.Account
	case *v1.GetBalancesRequest:
		balances := response.(*v1.GetBalancesResponse).Balances
		return asked.Account == "" || len(balances) == 0 || balances[0].Account == asked.Account
	case *v1.GetSessionRequest:
		return asked.Number == 0 || response.(*v1.Session).Number == asked.Number
	case *v1.GetPositionsRequest:
		return asked.Session == 0 || response.(*v1.GetPositionsResponse).GetSession().GetNumber() == asked.Session
	case *v1.GetDayRequest:
		day := response.(*v1.GetDayResponse)
		return (asked.Date == "" || day.GetDay().GetDate() == asked.Date) && (asked.ProveSeq == 0 || day.GetProof().GetSeq() == asked.ProveSeq)
	case *v1.ListAccountsRequest:
		accounts := response.(*v1.ListAccountsResponse).Accounts
		return asked.Participant == "" || len(accounts) == 0 || accounts[0].GetRule().GetParticipant() == asked.Participant
	case *v1.GetStatementRequest:
		closing := response.(*v1.GetStatementResponse).Closing
		return len(closing) == 0 || closing[0].Account == asked.Account
	}
	return true
}

func areReceiptsFor(request *v1.AppendRequest, answer *v1.AppendResponse) bool {
	if len(answer.Receipts) != len(request.Entries) || answer.NetLimits && !request.NetLimits {
		return false
	}
	// A brief receipt has only a seq. A whole one behind it vouches for it.
	var unvouched uint64
	for at, receipt := range answer.Receipts {
		entry := request.Entries[at]
		switch {
		case request.BriefReceipts && receipt.Key == "" && receipt.Seq != 0:
			unvouched = receipt.Seq
		case receipt.Key != entry.Key || receipt.Journal != request.Journal:
			return false
		case receipt.Refused != nil && request.OnRefusal != v1.AppendRequest_RECORD:
			return false
		// The receipt of a key conflict has no hash. A node may complete a body, as with a currency's digits.
		case len(receipt.ContentHash) != 0 && entry.Body == nil && !bytes.Equal(receipt.ContentHash, contentHash(entry)):
			return false
		case receipt.Seq > unvouched:
			unvouched = 0
		}
	}
	return unvouched == 0
}

// contentHash is that of an entry without a body, as proto/WIRE.md defines it.
func contentHash(entry *v1.Entry) []byte {
	le := binary.LittleEndian
	text8 := func(to []byte, text string) []byte { return append(append(to, byte(len(text))), text...) }
	text16 := func(to []byte, text string) []byte { return append(le.AppendUint16(to, uint16(len(text))), text...) }
	date := func(to []byte, text string) []byte {
		number, _ := strconv.ParseUint(strings.ReplaceAll(text, "-", ""), 10, 32)
		return le.AppendUint32(to, uint32(number))
	}
	head := append(date(text16([]byte{1, 0, 0, 0, 0, byte(entry.Kind)}, entry.Key), entry.BusinessDate), byte(len(entry.Postings)))
	for _, posting := range entry.Postings {
		head = text8(le.AppendUint64(append(append(head, byte(posting.Side)), posting.Currency...), uint64(posting.Amount)), posting.Account)
	}
	given, count := entry.References, len(head)
	head = append(head, 0)
	for at, value := range []string{given.GetMessageId(), given.GetInstructionId(), given.GetEndToEndId(), given.GetTransactionId(),
		given.GetClearingSystemReference(), given.GetUetr()} {
		if value != "" {
			head = text8(append(head, byte(at+1)), value)
			head[count]++
		}
	}
	extras := len(head)
	head = append(head, 0)
	if link := entry.Link; link != nil {
		head = append(text16(append(head, byte(link.Relation)), link.Key), link.ContentHash...)
		head[extras] |= 1
	}
	if entry.ExpiresOn != "" {
		head = date(head, entry.ExpiresOn)
		head[extras] |= 2
	}
	head = le.AppendUint32(head, uint32(len(entry.Payload)))
	le.PutUint32(head[1:], uint32(len(head)+len(entry.Payload)))
	if len(entry.Payload) != 0 {
		head = append(head, hash(entry.Payload)...)
	}
	return hash(head)
}

func hash(parts ...[]byte) []byte {
	sum := sha256.Sum256(bytes.Join(parts, nil))
	return sum[:]
}

// follows says whether an entry continues the history that ends with this hash. Without one, any does.
func follows(chainHash []byte, entry *v1.StoredEntry) bool {
	return len(chainHash) == 0 || bytes.Equal(entry.ChainHash, hash(chainHash, entry.EntryHash))
}
