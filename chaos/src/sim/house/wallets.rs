//! A gateway with only the roles `reader` and `writer` keeps wallets for the first bank. It opens them, tops them up, pays other banks with
//! a fee, and refunds. It also tries what must be refused.
//!
//! Invariants: each wallet shows exactly the debits and credits that the gateway has meant, so settlement leaves it alone; none is below 0;
//! together with the fees they equal the pool.

use std::collections::BTreeMap;

use tercet_clearing::records::fee_marking;
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::account_rule::Role;
use tercet_proto::v1::entry::Kind;
use tercet_proto::v1::posting::Side;

use super::House;
use super::connection::{OPERATORS, WRITER};
use super::opening::{blocked, declare, entry, postings, request, rule};
use super::script::{BANKS, Payment};
use crate::sim::cluster::Unmet;

pub(super) const CURRENCY: &str = "CNY";
/// The bank that the wallets belong to, which is also the name of its POSITION account.
const OPERATOR: &str = BANKS[0];
const POOL: &str = "pool";
const FEES: &str = "wallet-fees";
const WALLETS: u64 = 8;
const FEE: i64 = 25;

/// A payment from a wallet to another bank.
struct PaidOut {
    wallet: String,
    payment: Payment,
    receipt: v1::Receipt,
}

pub(super) struct Wallets<'h, 'a> {
    house: &'h House<'a>,
    /// The debits and credits that the wallets, the pool and the fees' account should show.
    meant: BTreeMap<String, [i64; 2]>,
    /// Those of which nothing is refunded yet.
    paid_out: Vec<PaidOut>,
    keys_made: u64,
}

/// Moves an amount between each pair of accounts.
fn legs(pairs: &[[&str; 2]], amount: i64) -> Vec<v1::Posting> {
    pairs.iter().flat_map(|pair| postings(*pair, amount, CURRENCY)).collect()
}

impl<'h, 'a> Wallets<'h, 'a> {
    /// A clearing operator declares the pool and the fees' account. That is all that the gateway needs of one.
    pub(super) async fn open(house: &'h House<'a>) -> Result<Self, Unmet> {
        let rules = [
            rule(POOL, OPERATOR, Role::Transit),
            rule(FEES, "", Role::Internal),
            rule(&fee_marking(FEES), "", Role::Internal),
        ];
        let request = request(rules.map(declare).into());
        let declared =
            house.command(OPERATORS[0], async |context| Ok(context.journals.append(request.clone()).await?));
        declared.await.map_err(blocked("declaring the pool"))?;
        Ok(Self { house, meant: BTreeMap::new(), paid_out: Vec::new(), keys_made: 0 })
    }

    /// What the customers do in one session.
    pub(super) async fn trade(&mut self) -> Result<(), Unmet> {
        for _ in 0..3 {
            let [wallet, other] = [(); 2].map(|()| format!("wallet-{}", self.house.draw(WALLETS)));
            match self.house.draw(6) {
                _ if self.balance(&wallet) <= FEE + 10 => self.top_up(&wallet).await?,
                0 if !self.paid_out.is_empty() => self.refund().await?,
                1 if wallet != other => self.transfer(&wallet, &other).await?,
                2 => self.try_what_is_wrong(&wallet).await?,
                _ => self.pay_out(wallet).await?,
            }
        }
        Ok(())
    }

    fn balance(&self, account: &str) -> i64 {
        self.meant.get(account).map_or(0, |[debits, credits]| credits - debits)
    }

    /// A payment from the operator to another bank, with new references.
    fn draw_payment(&mut self) -> Payment {
        self.keys_made += 1;
        let drawn =
            self.house.script.draw_payment(&mut self.house.rng.borrow_mut(), format!("W-{}", self.keys_made));
        let to = if drawn.to == OPERATOR { drawn.from } else { drawn.to };
        Payment { from: OPERATOR, to, currency: CURRENCY, ..drawn }
    }

    fn entry(&self, payment: &Payment, postings: Vec<v1::Posting>) -> v1::Entry {
        let references = v1::References {
            end_to_end_id: payment.tx_id.clone(),
            transaction_id: payment.tx_id.clone(),
            uetr: payment.uetr.clone(),
            ..Default::default()
        };
        let entry = entry(format!("gateway-{}", payment.id), Kind::Payment);
        v1::Entry { postings, references: Some(references), business_date: self.house.today(), ..entry }
    }

    /// Books an entry. The same request opens the wallet that it credits, if that is new.
    async fn book(&mut self, entry: v1::Entry, credited: Option<&str>) -> Result<v1::Receipt, Unmet> {
        let new = credited.filter(|wallet| !self.meant.contains_key(*wallet));
        let opening = new.map(|wallet| v1::Entry {
            business_date: self.house.today(),
            ..declare(rule(wallet, "", Role::Customer))
        });
        new.inspect(|_| self.house.count("wallets opened"));
        let request = request(opening.into_iter().chain([entry.clone()]).collect());
        let booked =
            self.house.command(WRITER, async |context| Ok(context.journals.append(request.clone()).await?));
        let receipt = booked.await.map_err(blocked(&entry.key))?.receipts.pop().unwrap_or_default();
        for posting in entry.postings.into_iter().filter(|posting| !BANKS.contains(&&*posting.account)) {
            let side = usize::from(posting.side() == Side::Credit);
            self.meant.entry(posting.account).or_default()[side] += posting.amount;
        }
        Ok(receipt)
    }

    /// Tells the banks that one of them is paid.
    fn accepted(&self, payment: &Payment, receipt: &v1::Receipt, what: &'static str) {
        self.house.banks.borrow_mut().hear(payment, Ok(receipt.key.clone()));
        self.house.count(what);
    }

    async fn top_up(&mut self, wallet: &str) -> Result<(), Unmet> {
        let drawn = self.draw_payment();
        let payment = Payment { from: drawn.to, to: OPERATOR, ..drawn };
        let entry = self.entry(&payment, legs(&[[payment.from, OPERATOR], [POOL, wallet]], payment.amount));
        let receipt = self.book(entry, Some(wallet)).await?;
        self.accepted(&payment, &receipt, "top-ups");
        Ok(())
    }

    /// It takes all that is left if the wallet has too little.
    async fn pay_out(&mut self, wallet: String) -> Result<(), Unmet> {
        let mut payment = self.draw_payment();
        payment.amount = payment.amount.min(self.balance(&wallet) - FEE);
        let mut postings = legs(&[[&wallet, POOL], [OPERATOR, payment.to]], payment.amount);
        postings.extend(legs(&[[&wallet, FEES]], FEE));
        let receipt = self.book(self.entry(&payment, postings), None).await?;
        self.accepted(&payment, &receipt, "payments from wallets");
        self.paid_out.push(PaidOut { wallet, payment, receipt });
        Ok(())
    }

    /// The payee gives back a third of the oldest payment, and the fee stays.
    async fn refund(&mut self) -> Result<(), Unmet> {
        let PaidOut { wallet, payment, receipt } = self.paid_out.remove(0);
        let (id, amount) = (format!("R-{}", payment.id), payment.amount / 3);
        let refund = Payment { id, from: payment.to, to: OPERATOR, amount, ..payment };
        let mut entry = self.entry(&refund, legs(&[[POOL, &wallet], [refund.from, OPERATOR]], amount));
        entry.set_kind(Kind::Reversal);
        entry.references.get_or_insert_default().instruction_id.clone_from(&refund.id);
        let relation = v1::link::Relation::Returns.into();
        entry.link =
            Some(Box::new(v1::Link { relation, key: receipt.key, content_hash: receipt.content_hash }));
        let receipt = self.book(entry, None).await?;
        self.accepted(&refund, &receipt, "refunds to wallets");
        Ok(())
    }

    async fn transfer(&mut self, from: &str, to: &str) -> Result<(), Unmet> {
        let payment = self.draw_payment();
        let entry = self.entry(&payment, legs(&[[from, to]], self.balance(from) / 2));
        self.book(entry, Some(to)).await.map(|_| self.house.count("transfers between wallets"))
    }

    /// An overdraft, a payment that no bank funds, and money that the pool would make.
    async fn try_what_is_wrong(&mut self, wallet: &str) -> Result<(), Unmet> {
        let payment = self.draw_payment();
        for (postings, reason) in [
            (
                legs(&[[wallet, POOL], [OPERATOR, payment.to]], self.balance(wallet) + 1),
                Reason::LimitExceeded,
            ),
            (legs(&[[wallet, payment.to]], 1), Reason::Unbalanced),
            (legs(&[[POOL, wallet]], 1), Reason::PermissionDenied),
        ] {
            let entry = self.entry(&payment, postings);
            let answer = self.house.append_as(WRITER, &entry).await;
            let refusal = answer.as_ref().err().and_then(|failure| failure.refusal.as_ref());
            if refusal.is_none_or(|refusal| refusal.reason != reason) {
                return Err(format!("wallets: {:?} gets {answer:?} instead of {reason:?}", entry.postings));
            }
            self.house.count("wrong payments refused");
        }
        Ok(())
    }

    /// Compares the journal's accounts with what the gateway has meant.
    pub(super) fn check(&self, accounts: &[v1::Account]) -> Result<(), Unmet> {
        let mut sum = 0;
        for account in accounts {
            let Some(rule) = &account.rule else { continue };
            if rule.role() != Role::Customer && ![POOL, FEES].contains(&&*rule.account) {
                continue;
            }
            let row = account.balances.iter().find(|row| row.currency == CURRENCY);
            let shown =
                row.map_or([0; 2], |row| [&row.debits, &row.credits].map(|sum| sum.parse().unwrap_or(-1)));
            let (meant, balance) =
                (self.meant.get(&rule.account).copied().unwrap_or_default(), shown[1] - shown[0]);
            if shown != meant || balance < 0 && rule.account != POOL {
                return Err(format!(
                    "wallets: {} shows {shown:?}, and the gateway has meant {meant:?}",
                    rule.account
                ));
            }
            sum += balance;
        }
        if sum == 0 {
            Ok(())
        } else {
            Err(format!("wallets: they and the fees have {sum} more than the pool"))
        }
    }
}
