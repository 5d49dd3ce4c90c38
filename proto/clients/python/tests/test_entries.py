"""The postings of refunds and of wallets' payments. RECIPES.md books them on real nodes."""

import unittest

import tercet.v1 as v1

import tercet

DATE = "2026-01-05"
WALLETS = tercet.Wallets(pool="pool", position="OURS", fee_account="fees")


def paid(text):
    """Makes an entry of postings such as `A-5 B+5`. A debit has a minus."""
    entry = v1.Entry(key="paid", kind=v1.Entry.PAYMENT, business_date=DATE)
    for word in text.split():
        side, sign = (v1.Posting.DEBIT, "-") if "-" in word else (v1.Posting.CREDIT, "+")
        account, amount = word.split(sign)
        entry.postings.add(account=account, side=side, amount=int(amount), currency="CNY")
    return entry


def shown(entry):
    return " ".join(f"{one.account}{'-' if one.side == v1.Posting.DEBIT else '+'}{one.amount}" for one in entry.postings)


class Refunds(unittest.TestCase):
    def test_the_fee_stays_paid(self):
        for postings, fee_account, wanted in [
            ("A-50 B+50", "", "A+7 B-7"),
            ("A-50 B+50", "F", "A+7 B-7"),
            ("A-3 F+3", "F", "A+7 F-7"),
            ("A-53 B+50 F+3", "F", "A+7 B-7"),
            ("F+50 B+8 A-58", "F", "B-7 A+7"),
            ("A-50 B+50 A-3 F+3", "F", "A+7 B-7"),
            ("A-50 B+50 B-3 F+3", "F", "A+7 B-7"),
            ("w-50 pool+50 A-50 B+50", "", "w+7 pool-7 A+7 B-7"),
            ("w-53 pool+50 A-50 B+50 F+3", "", "w+7 pool-7 A+7 B-7"),
            ("w-53 pool+53 A-53 B+50 F+3", "F", "w+7 pool-7 A+7 B-7"),
            ("B-50 A+50 pool-50 w+47 F+3", "F", "B+7 A-7 pool+7 w-7"),
        ]:
            with self.subTest(postings):
                refund = tercet.refund("back", DATE, paid(postings), 7, fee_account=fee_account)
                self.assertEqual((shown(refund), refund.link.relation, refund.link.key), (wanted, v1.Link.RETURNS, "paid"))

    def test_nothing_is_guessed(self):
        for postings, fee_account, why in [
            ("A-53 B+50 F+3", "", "whether B or F"),
            ("B-50 A+50 pool-50 w+47 F+3", "", "whether w or F"),
            ("A-53 B+50 F+3", "mistyped", "not one payment"),
            ("A-53 B+30 C+20 F+3", "F", "not one payment"),
            ("A-50 B+50 C-30 D+30", "", "not one payment"),
            ("A-50 B+50 C-3 F+3", "F", "not one payment"),
            ("", "", "not one payment"),
        ]:
            with self.subTest(postings), self.assertRaisesRegex(ValueError, why):
                tercet.refund("back", DATE, paid(postings), 7, fee_account=fee_account)

    def test_an_exchange_has_no_part(self):
        exchange = paid("A-50 D+50 D-50 B+50")
        exchange.postings[2].currency = exchange.postings[3].currency = "USD"
        self.assertRaises(ValueError, tercet.refund, "back", DATE, exchange, 7)


class Wallets(unittest.TestCase):
    def test_the_banks_move_the_amount_and_the_wallet_bears_the_fee(self):
        self.assertEqual(shown(WALLETS.pay_out("k", DATE, "w", "B", 50, "CNY")), "w-50 pool+50 OURS-50 B+50")
        self.assertEqual(shown(WALLETS.pay_out("k", DATE, "w", "B", 50, "CNY", fee=3)), "w-53 pool+50 OURS-50 B+50 fees+3")
        self.assertEqual(shown(WALLETS.pay_in("k", DATE, "B", "w", 50, "CNY")), "B-50 OURS+50 pool-50 w+50")
        self.assertEqual(shown(WALLETS.pay_in("k", DATE, "B", "w", 50, "CNY", fee=3)), "B-50 OURS+50 pool-50 w+47 fees+3")

    def test_bad_input_is_rejected(self):
        for bank, amount, fee in [("B", 50, -1), ("B", 0, 3), ("B", 2**63 - 1, 1), ("OURS", 50, 0), ("fees", 50, 3)]:
            self.assertRaises(ValueError, WALLETS.pay_out, "k", DATE, "w", bank, amount, "CNY", fee=fee)
        self.assertRaises(ValueError, WALLETS.pay_in, "k", DATE, "B", "w", 50, "CNY", fee=50)
        self.assertRaises(ValueError, tercet.Wallets("pool", "OURS").pay_out, "k", DATE, "w", "B", 50, "CNY", fee=3)

    def test_a_position_may_have_no_floor(self):
        self.assertEqual(tercet.declare_position("k", DATE, "A", "A", "CNY", tercet.NO_FLOOR).account.limits[0].floor, -(2**63))
