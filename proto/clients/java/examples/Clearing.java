import java.math.BigInteger;
import java.nio.file.Paths;
import tercet.client.*;
import tercet.v1.LedgerOuterClass.*;
import tercet.v1.Types.*;

/** A clearing day in the journal clearing-java: Clearing.java ENDPOINT,ENDPOINT... [CERTS]. Running it again books nothing twice. */
public class Clearing {
  static final String JOURNAL = "clearing-java";
  static final String DATE = "2026-01-05";
  static final String NEXT_DATE = "2026-01-06";

  public static void main(String[] args) throws TercetException {
    TercetClient.Builder builder = TercetClient.builder(args[0].split(","));
    if (args.length > 1) {
      builder.certificates(Paths.get(args[1]));
    }
    try (TercetClient client = builder.build()) {
      int digits = Amounts.digitsOf(client.createJournal(JOURNAL, DATE, "CNY"), "CNY");
      pay(client, digits);
      report(client, digits);
    }
  }

  static StoredEntry stored(TercetClient client, String key) throws TercetException {
    return client.getEntry(GetEntryRequest.newBuilder().setJournal(JOURNAL).setKey(key).build());
  }

  static void pay(TercetClient client, int digits) throws TercetException {
    for (String bank : new String[] {"ICBK", "BKCH"}) {
      client.append(JOURNAL, Entries.declarePosition("declare-" + bank, DATE, bank, bank, "CNY", Amounts.minorUnits("-2000.00", digits)));
    }
    Entry order = Entries.payment("order-1", DATE, "ICBK", "BKCH", Amounts.minorUnits("1250.00", digits), "CNY")
        .toBuilder().setReferences(References.newBuilder().setEndToEndId("E2E-1")).build();
    System.out.println("booked as " + client.append(JOURNAL, order).get(0).getSeq());
    // The refusal is recorded, so it is final for this key.
    AppendRequest beyond = AppendRequest.newBuilder().setJournal(JOURNAL).setOnRefusal(AppendRequest.OnRefusal.RECORD)
        .addEntries(Entries.payment("order-2", DATE, "ICBK", "BKCH", 80_000, "CNY")).build();
    System.out.println("refused: " + client.appendAsync(beyond).join().getReceipts(0).getRefused().getReason());

    client.append(JOURNAL, Entries.hold("hold-1", DATE, "BKCH", "ICBK", 5_000, "CNY"), Entries.hold("hold-2", DATE, "BKCH", "ICBK", 1, "CNY"));
    client.append(JOURNAL, Entries.postHold("post-1", DATE, stored(client, "hold-1")), Entries.voidHold("void-2", DATE, stored(client, "hold-2")));
    System.out.println("open holds: " + client.listHolds(ListHoldsRequest.newBuilder().setJournal(JOURNAL).build()).getHoldsCount());
    client.append(JOURNAL, Entries.payment("order-3", DATE, "ICBK", "BKCH", 700, "CNY"));
    Receipt receipt = client.append(JOURNAL, Entries.reversal("undo-3", DATE, stored(client, "order-3"))).get(0);

    try (EntryReader tail = client.tail(JOURNAL, new Cursor(receipt.getSeq(), receipt.getChainHash()))) {
      client.append(JOURNAL, Entries.cutoff("cutoff", DATE, NEXT_DATE));
      System.out.println("tail: " + tail.next().getEntry().getKey());
    }
    // The cut-off has opened session 2 for the next date, and session 3 for late entries. Closing that freezes the date.
    client.append(JOURNAL, Entries.closeSession("freeze", DATE, 3));
  }

  static void report(TercetClient client, int digits) throws TercetException {
    System.out.println("session 1 has entries: " + client.getSession(GetSessionRequest.newBuilder().setJournal(JOURNAL).setNumber(1).build()).getEntries());
    for (Position position : client.getPositions(GetPositionsRequest.newBuilder().setJournal(JOURNAL).setSession(1).build()).getPositionsList()) {
      System.out.println("position: " + position.getParticipant() + " " + Amounts.decimal(position.getPosition(), digits));
    }
    ListAccountsRequest.Builder listing = ListAccountsRequest.newBuilder().setJournal(JOURNAL).setPageSize(1);
    do {
      ListAccountsResponse page = client.listAccounts(listing.build());
      page.getAccountsList().forEach(account -> System.out.println("account: " + account.getRule().getAccount()));
      listing.setPageToken(page.getNextPageToken());
    } while (!listing.getPageToken().isEmpty());
    Account account = client.getAccount(GetAccountRequest.newBuilder().setJournal(JOURNAL).setAccount("ICBK").build());
    System.out.println("available: " + account.getBalances(0).getAvailable());
    GetBalancesResponse balances = client.streamBalances(StreamBalancesRequest.newBuilder().setJournal(JOURNAL).build());
    System.out.println("sum: " + balances.getBalancesList().stream().map(row -> new BigInteger(row.getBalance())).reduce(BigInteger::add).get());
    for (StatementLine line : client.getStatement(GetStatementRequest.newBuilder().setJournal(JOURNAL).setAccount("BKCH").setFromDate(DATE).build()).getLinesList()) {
      System.out.println("statement: " + line.getKey() + " " + line.getBalance());
    }
    for (StoredEntry found : client.findEntries(FindEntriesRequest.newBuilder().setJournal(JOURNAL).addReferences("E2E-1").build()).getEntriesList()) {
      System.out.println("found: " + found.getEntry().getKey());
    }
    System.out.println("frozen: " + client.getDay(GetDayRequest.newBuilder().setJournal(JOURNAL).build()).getDay().getDate());
    ListJournalsResponse journals = client.listJournals(ListJournalsRequest.getDefaultInstance());
    System.out.println("listed: " + journals.getJournalsList().stream().filter(journal -> journal.getName().equals(JOURNAL)).count());
    StringBuilder keys = new StringBuilder("read:");
    try (EntryReader reader = client.read(JOURNAL, Cursor.START)) {
      for (StoredEntry entry; (entry = reader.next()) != null; ) {
        keys.append(' ').append(entry.getEntry().getKey());
      }
    }
    System.out.println(keys);
  }
}
