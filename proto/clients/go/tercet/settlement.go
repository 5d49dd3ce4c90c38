package tercet

import (
	"context"

	v1 "tercet/v1"
)

// Conditional makes a request that is booked only if all conditions hold. Otherwise it is refused as CONDITION_FAILED, and uses up no
// key.
func Conditional(journal string, conditions []*v1.Condition, entries ...*v1.Entry) *v1.AppendRequest {
	request := &v1.AppendRequest{Journal: journal, Entries: entries, Conditions: conditions}
	if len(conditions) != 0 {
		request.OnRefusal = v1.AppendRequest_REFUSE_ALL_CONDITIONAL
	}
	return request
}

// UnsettledSessions returns all closed sessions that are not settled, oldest first. Each page is a call with its own deadline.
func (conn *Conn) UnsettledSessions(ctx context.Context, journal string) ([]*v1.UnsettledSession, error) {
	var sessions []*v1.UnsettledSession
	for token := ""; ; {
		page, err := v1.NewLedgerClient(conn).ListSessions(ctx, &v1.ListSessionsRequest{Journal: journal, PageToken: token})
		if err != nil {
			return nil, err
		}
		sessions = append(sessions, page.Sessions...)
		if token = page.NextPageToken; token == "" {
			return sessions, nil
		}
	}
}
