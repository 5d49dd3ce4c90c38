package tercet.flink;

import tercet.v1.Types;

/** An entry of a journal, as a POJO of Flink: it needs neither Kryo nor protobuf. No field is null. types.proto describes them. */
public final class JournalEntry {
  public String journal;
  public long seq;
  public String key;
  /** Such as PAYMENT or HOLD. A kind that this version does not know is UNRECOGNIZED. */
  public String kind;
  public String businessDate;
  /** The business date of its session, or its own in a journal without sessions. */
  public String accountingDate;
  public int session;
  /** The leader's clock, in microseconds since 1970. */
  public long recordedAtMicros;
  public String author;
  /** The reason for which the entry was recorded as refused, or "". */
  public String refusal;
  /** The key of the entry that a REVERSAL, POST or VOID is about, or "". */
  public String linkedKey;
  public Posting[] postings;
  public byte[] payload;
  /** The seq and chain hash, as {@link TercetSource.Builder#startAfter} takes them. */
  public String cursor;
  /** The encoded tercet.v1.StoredEntry, for all other fields. */
  public byte[] stored;

  /** One debit or credit. */
  public static final class Posting {
    public String account;
    public boolean debit;
    /** In minor units. */
    public long amount;
    public String currency;
  }

  /** Whether its postings have changed balances. Those of a hold or of a refused entry have not. */
  public boolean movesMoney() {
    return postings.length > 0 && refusal.isEmpty() && !kind.equals("HOLD");
  }

  @Override
  public String toString() {
    return journal + " " + seq + " " + kind + " " + key;
  }

  static JournalEntry of(String journal, Types.StoredEntry stored, String cursor) {
    Types.Entry entry = stored.getEntry();
    JournalEntry made = new JournalEntry();
    made.journal = journal;
    made.seq = stored.getSeq();
    made.key = entry.getKey();
    made.kind = entry.getKind().name();
    made.businessDate = entry.getBusinessDate();
    made.accountingDate = stored.getAccountingDate().isEmpty() ? entry.getBusinessDate() : stored.getAccountingDate();
    made.session = stored.getSession();
    made.recordedAtMicros = stored.getRecordedAtUs();
    made.author = stored.getAuthor();
    made.refusal = stored.getRefused().getReason();
    made.linkedKey = entry.getLink().getKey();
    made.postings = new Posting[entry.getPostingsCount()];
    for (int at = 0; at < made.postings.length; at++) {
      Types.Posting given = entry.getPostings(at);
      Posting posting = new Posting();
      posting.account = given.getAccount();
      posting.debit = given.getSide() == Types.Posting.Side.DEBIT;
      posting.amount = given.getAmount();
      posting.currency = given.getCurrency();
      made.postings[at] = posting;
    }
    made.payload = entry.getPayload().toByteArray();
    made.cursor = cursor;
    made.stored = stored.toByteArray();
    return made;
  }
}
