//! Programs and two importers book a session's payments.

use futures::future::try_join_all;
use futures::try_join;
use tercet_clearing::import::{self, Finding, Import, Listener};
use tercet_clearing::{Failure, ends, once};
use tercet_proto::reason::Reason;
use tercet_proto::v1;
use tercet_proto::v1::entry::Kind;

use super::connection::{OPERATORS, WRITER};
use super::holding::HOLD;
use super::opening::{blocked, entry, postings};
use super::script::{Payment, Phases, Session, alias_of};
use super::{DATE, House, JOURNAL, banks};
use crate::sim::cluster::Unmet;

/// The lines of `tercet import --json`.
#[derive(Default)]
pub(in crate::sim) struct Lines(pub(in crate::sim) Vec<serde_json::Value>);

impl Listener for Lines {
    fn wants_findings(&self) -> bool {
        true
    }

    fn finding(&mut self, finding: &Finding<'_>) -> Result<(), Failure> {
        self.0.push(serde_json::to_value(finding).map_err(|error| Failure::failed(error.to_string()))?);
        Ok(())
    }
}

impl House<'_> {
    pub(super) async fn pay(&self, session: &Session) -> Result<(), Unmet> {
        for wave in 0..2 {
            let of_channel = |at: usize| {
                session.payments.iter().filter(move |payment| payment.channel.waves()[at] == Some(wave))
            };
            let (inbox, in_files) =
                (self.path(&format!("inbox-{}-{wave}", session.number)), Vec::from_iter(of_channel(1)));
            let write = |payment: &&Payment| {
                std::fs::write(
                    inbox.join(format!("{}.xml", payment.id)),
                    banks::message(payment, &self.today()),
                )
            };
            std::fs::create_dir(&inbox)
                .and_then(|()| in_files.iter().try_for_each(write))
                .map_err(|error| error.to_string())?;
            let order = import::Order { paths: vec![inbox], any_sender: true, ..Default::default() };
            let importers = (0..2).filter(|_| !in_files.is_empty()).map(|_| self.import(&order, &in_files));
            try_join!(
                try_join_all(of_channel(0).map(|payment| self.send(payment))),
                try_join_all(importers)
            )?;
        }
        for payment in &session.payments {
            self.banks.borrow().check_accepted(payment)?;
            self.count(if payment.returns.is_some() { "returns" } else { "payments" });
        }
        Ok(())
    }

    pub(super) async fn close(&self, session: &Session) -> Result<(), Unmet> {
        let closed = self.command(OPERATORS[0], async |context| {
            let append = |entry| once::append(context.journals, JOURNAL, entry);
            match once::append_named(context.journals, ends::close_entry(session.number, DATE), append).await
            {
                Err(error) if !once::is_refused_as(&error, Reason::SessionClosed) => Err(error.into()),
                _ => Ok(()),
            }
        });
        closed.await.map_err(blocked("closing a session"))
    }

    async fn import(&self, order: &import::Order, payments: &[&Payment]) -> Result<(), Unmet> {
        self.pause(60).await;
        let lines = self.command(WRITER, async |context| {
            let mut lines = Lines::default();
            Import::list(context.host, order)?.run(context, JOURNAL, &mut lines).await?;
            Ok(lines.0)
        });
        for line in lines.await.map_err(blocked("an import"))? {
            let Some(payment) = payments.iter().find(|payment| line["message_id"] == *payment.id) else {
                continue;
            };
            // A hold has paid nothing yet. Its program hears what becomes of it.
            let key = line["key"].as_str().filter(|key| line["status"] == "ACSP" && !key.starts_with(HOLD));
            let why = || format!("{} {}: {}", line["status"], line["reason"], line["why"]);
            self.banks.borrow_mut().hear(payment, key.map(str::to_owned).ok_or_else(why));
        }
        Ok(())
    }

    /// A program books a payment. The payer's other name must be refused, and then it uses one of the payer's accounts.
    pub(super) async fn send(&self, payment: &Payment) -> Result<(), Unmet> {
        self.pause(100).await;
        if payment.phases != Phases::One {
            return Box::pin(self.pay_in_two_phases(payment)).await;
        }
        let own = self.entry_of(payment).await?;
        let mut aliased = own.clone();
        aliased.postings[0].account = alias_of(payment.from);
        let sent = self.command(WRITER, async |context| {
            if payment.uses_alias {
                match once::append(context.journals, JOURNAL, aliased.clone()).await {
                    // An earlier run may have booked it on the account.
                    Err(error)
                        if once::is_refused_as(&error, Reason::AccountUnknown)
                            || once::is_refused_as(&error, Reason::AccountFrozen)
                            || once::is_key_used(&error) => {}
                    answer => return Ok(answer.map(|_| None)?),
                }
            }
            Ok(Some(once::append(context.journals, JOURNAL, own.clone()).await?))
        });
        let sent =
            sent.await.transpose().ok_or_else(|| format!("alias: {} is booked on an alias", payment.id))?;
        let answer = sent.map(|receipt| receipt.key).map_err(|failure| failure.message);
        if answer.is_err() {
            self.count("duplicates refused by the ledger");
        }
        self.banks.borrow_mut().hear(payment, answer);
        Ok(())
    }

    pub(super) async fn entry_of(&self, payment: &Payment) -> Result<v1::Entry, Unmet> {
        let account = |bank| {
            let mut accounts = self.script.accounts_of(bank);
            accounts.swap_remove(usize::try_from(self.draw(accounts.len() as u64)).unwrap_or_default())
        };
        let references = v1::References {
            end_to_end_id: payment.id.clone(),
            transaction_id: payment.tx_id.clone(),
            uetr: payment.uetr.clone(),
            ..Default::default()
        };
        let mut entry = v1::Entry {
            postings: postings(
                [&account(payment.from), &account(payment.to)],
                payment.amount,
                payment.currency,
            ),
            references: Some(references.clone()),
            business_date: self.today(),
            ..entry(format!("gateway-{}", payment.id), Kind::Payment)
        };
        if let Some((bank, fee)) = payment.fee {
            let [_, credit] =
                <[_; 2]>::try_from(postings(["", &account(bank)], fee, payment.currency)).unwrap_or_default();
            entry.postings[0].amount += fee;
            entry.postings.push(credit);
        }
        let Some(key) = payment.returns.as_ref().and_then(|id| self.banks.borrow().key_of(id)) else {
            return Ok(entry);
        };
        let original =
            self.command(WRITER, async |context| Ok(once::booked(context.journals, JOURNAL, &key).await?));
        let original = original.await.map_err(blocked("reading a payment"))?.unwrap_or_default();
        let Some([debit, credit, ..]) = original.entry.as_ref().map(|original| &original.postings[..]) else {
            return Err(format!("credited once: {key} was accepted, and is not in the journal"));
        };
        entry.set_kind(Kind::Reversal);
        entry.postings = postings([&credit.account, &debit.account], payment.amount, payment.currency);
        entry.link = Some(Box::new(v1::Link {
            key,
            relation: v1::link::Relation::Returns.into(),
            content_hash: original.content_hash,
        }));
        entry.references = Some(v1::References { instruction_id: payment.id.clone(), ..references });
        Ok(entry)
    }
}
