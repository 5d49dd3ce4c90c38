"""Settling an unknown outcome, with scripted answers, and links that are made without a read."""

import unittest

import tercet.v1 as v1

import tercet
from tercet._attempts import Attempts, Failure, Kind, classify_answer
from tercet._outcome import settle

DATE = "2026-01-05"
LEGS = [tercet.payment(key, DATE, "A", "B", 1, "CNY") for key in ("shared", "own")]
REQUEST = v1.AppendRequest(journal="j", entries=LEGS, durability_class=v1.GEO, net_limits=True, conditions=[tercet.key_unused("x")], on_refusal=2)
NOTED, TAKEN = (v1.AppendResponse(receipts=[v1.Receipt(seq=seq)]) for seq in (7, 0))
BOOKED = v1.AppendResponse(receipts=[v1.Receipt(seq=1), v1.Receipt(seq=2)])


def refused(reason, **metadata):
    return tercet.Refused(tercet.Reason[reason], "", metadata, "")


class Outcomes(unittest.TestCase):
    def settle(self, request, own_key, *answers):
        self.sent = []

        def append(one):
            answer = answers[len(self.sent)]
            self.sent.append(one)
            if isinstance(answer, Exception):
                raise answer
            return answer

        try:
            return settle(append, request, own_key)
        except tercet.OutcomeUnknown:
            return "unknown"

    def test_only_receipts_and_permanent_refusals_settle(self):
        note = v1.Entry(key="own", kind=v1.Entry.NOTE, business_date=DATE, payload=b"tercet: the request with this key was given up")
        noting = v1.AppendRequest(journal="j", entries=[note], durability_class=v1.GEO, on_refusal=v1.AppendRequest.RECORD)
        for result, *answers in (
            (None, NOTED),
            (BOOKED, TAKEN, BOOKED),
            ("unknown", TAKEN, refused("KEY_CONFLICT", conflict_count="2")),
            ("unknown", TAKEN, refused("KEY_CONFLICT", conflict_count="1")),
            ("unknown", TAKEN, refused("ENTRY_REFUSED")),
            ("unknown", TAKEN, refused("REQUEST_MALFORMED")),
            (None, refused("KEY_INVALID"), refused("KEY_INVALID")),
            ("unknown", TAKEN, refused("KEY_CONFLICT", duplicate_of="")),
            ("unknown", TAKEN, refused("UNBALANCED", cause="wallet-unfunded")),
            ("unknown", TAKEN, refused("CONDITION_FAILED")),
            ("unknown", refused("JOURNAL_NOT_FOUND")),
            ("unknown", refused("PERMISSION_DENIED")),
            ("unknown", tercet.Unreachable()),
        ):
            self.assertEqual(self.settle(REQUEST, "own", *answers), result, answers)
            self.assertEqual(self.sent, [noting, REQUEST][: len(answers)])

    def test_the_key_is_never_guessed(self):
        settlement = v1.AppendRequest(entries=[v1.Entry(key="k", kind=v1.Entry.SETTLEMENT)])
        for request, key in ((REQUEST, None), (REQUEST, "other"), (v1.AppendRequest(), None), (settlement, "k")):
            self.assertRaises(ValueError, self.settle, request, key)

    def test_with_recorded_refusals_only_duplicates_are_given_up(self):
        request = v1.AppendRequest(journal="j", entries=LEGS, on_refusal=v1.AppendRequest.RECORD)
        duplicate = v1.AppendResponse(receipts=[v1.Receipt(seq=1), v1.Receipt(refused=v1.Refusal(metadata={"duplicate_of": "h"}))])
        self.assertEqual(self.settle(request, None, BOOKED), BOOKED)
        self.assertEqual(self.settle(request, None, refused("REQUEST_MALFORMED")), "unknown")
        self.assertEqual(self.settle(request, None, duplicate, refused("REQUEST_TOO_LARGE")), "unknown")
        self.assertEqual(self.settle(request, None, duplicate, TAKEN, BOOKED), BOOKED)
        self.assertEqual([entry.key for entry in self.sent[1].entries], ["own"])

    def test_a_duplicate_reference_does_not_settle_a_lost_attempt(self):
        duplicate = classify_answer("ALREADY_EXISTS", "", "KEY_CONFLICT", {"duplicate_of": "h"})
        self.assertIsInstance(Attempts(True).note("a", duplicate), tercet.Refused)
        attempts = Attempts(True)
        attempts.note("a", classify_answer("UNAVAILABLE", "", "", {}))
        self.assertIsInstance(attempts.note("a", duplicate), tercet.OutcomeUnknown)

    def test_the_deadline_hides_neither_an_earlier_cause_nor_a_lost_write(self):
        attempts = Attempts(True)
        attempts.note("a", Failure(Kind.NOT_SENT, "wrong certificate"))
        attempts.note_late("a", Failure(Kind.NOT_SENT, "deadline"))
        attempts.note_late("b", Failure(Kind.NOT_SENT, "deadline"))
        self.assertEqual(str(attempts.give_up()), "no node has answered: a: wrong certificate; b: deadline")
        attempts.note_late("a", Failure(Kind.LOST, "deadline"))
        self.assertIsInstance(attempts.give_up(), tercet.OutcomeUnknown)

    def test_a_post_is_the_same_from_the_appended_and_the_stored_entry(self):
        # The worked example of WIRE.md.
        entry = tercet.payment("ord-29401", "2026-03-02", "SENDER", "清算行", 245200, "CZK")
        entry.payload, entry.references.end_to_end_id, entry.references.uetr = b"rent", "E2E-7", "eb6305c9-1f7f-49de-aed0-16487c27b42d"
        content_hash = bytes.fromhex("8fe1964bcb9ca832a6729b98f5e488dc25fbeec55c3e10cce32014cd11ca4d8e")
        link = v1.Link(relation=v1.Link.POSTS, key=entry.key, content_hash=content_hash)
        released = v1.Entry(key="p", kind=v1.Entry.POST, business_date=DATE, link=link, postings=entry.postings)
        for held in (entry, v1.StoredEntry(entry=entry, content_hash=content_hash)):
            self.assertEqual(tercet.post_hold("p", DATE, held).SerializeToString(), released.SerializeToString())
