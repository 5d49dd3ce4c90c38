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
		if asked.GetKey() != "" {
			return stored.GetEntry().GetKey() == asked.GetKey()
		}
		return stored.Seq == asked.GetSeq()
	case *v1.GetAccountRequest:
		return response.(*v1.Account).GetRule().GetAccount() == asked.Account
	case *v1.GetBalancesRequest:
		return asked.Account == "" || all(response.(*v1.GetBalancesResponse).Balances, func(one *v1.Balance) bool { return one.Account == asked.Account })
	case *v1.GetSessionRequest:
		return asked.Number == 0 || response.(*v1.Session).Number == asked.Number
	case *v1.GetPositionsRequest:
		return asked.Session == 0 || response.(*v1.GetPositionsResponse).GetSession().GetNumber() == asked.Session
	case *v1.PlanSettlementRequest:
		plan := response.(*v1.SettlementPlan)
		isOwn := func(one *v1.AppendRequest) bool { return one == nil || one.Journal == asked.Journal }
		return (asked.Session == 0 || plan.GetSession().GetNumber() == asked.Session) &&
			(asked.Currency == "" || plan.Currency == asked.Currency) && isOwn(plan.Prepare) && isOwn(plan.Finalise)
	case *v1.GetDayRequest:
		day := response.(*v1.GetDayResponse)
		return (asked.Date == "" || day.GetDay().GetDate() == asked.Date) && (asked.ProveSeq == 0 || day.GetProof().GetSeq() == asked.ProveSeq)
	case *v1.ListAccountsRequest:
		isAsked := func(one *v1.Account) bool { return one.GetRule().GetParticipant() == asked.Participant }
		return asked.Participant == "" || all(response.(*v1.ListAccountsResponse).Accounts, isAsked)
	case *v1.ListJournalsRequest:
		return asked.Group == nil || all(response.(*v1.ListJournalsResponse).Journals, func(one *v1.Journal) bool { return one.Group == *asked.Group })
	case *v1.ListHoldsRequest:
		isOther := func(one *v1.Posting) bool { return one.Account != asked.Account }
		return asked.Account == "" || all(response.(*v1.ListHoldsResponse).Holds, func(one *v1.Hold) bool { return !all(one.Postings, isOther) })
	case *v1.GetStatementRequest:
		return all(response.(*v1.GetStatementResponse).Closing, func(one *v1.DayBalance) bool {
			return one.Account == asked.Account && (asked.Currency == "" || one.Currency == asked.Currency)
		})
	case *v1.FindEntriesRequest:
		// A UETR is found in either case.
		wanted := map[string]bool{}
		for _, reference := range asked.References {
			wanted[strings.ToLower(reference)] = true
		}
		found, followed := response.(*v1.FindEntriesResponse).Entries, map[string]bool{}
		for _, one := range found {
			followed[one.Entry.GetKey()] = asked.FollowHolds && one.Entry.GetKind() == v1.Entry_HOLD
		}
		return all(found, func(one *v1.StoredEntry) bool {
			texts := append(references(one.Entry), one.Entry.GetKey(), one.Entry.GetLink().GetKey())
			return followed[one.Entry.GetLink().GetKey()] || !all(texts, func(text string) bool { return !wanted[strings.ToLower(text)] })
		})
	}
	return true
}

func all[T any](items []T, fits func(T) bool) bool {
	for _, item := range items {
		if !fits(item) {
			return false
		}
	}
	return true
}

// references are in the order of their tags.
func references(entry *v1.Entry) []string {
	given := entry.GetReferences()
	return []string{given.GetMessageId(), given.GetInstructionId(), given.GetEndToEndId(), given.GetTransactionId(),
		given.GetClearingSystemReference(), given.GetUetr()}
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
	count := len(head)
	head = append(head, 0)
	for at, value := range references(entry) {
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
