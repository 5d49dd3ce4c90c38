package tercet.client;

import com.google.protobuf.ByteString;
import java.nio.file.Path;
import java.security.KeyStore;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.function.Supplier;
import tercet.v1.LedgerOuterClass.AppendRequest;
import tercet.v1.LedgerOuterClass.AppendResponse;
import tercet.v1.LedgerOuterClass.Condition;
import tercet.v1.LedgerOuterClass.CreateJournalRequest;
import tercet.v1.LedgerOuterClass.FindEntriesRequest;
import tercet.v1.LedgerOuterClass.FindEntriesResponse;
import tercet.v1.LedgerOuterClass.GetAccountRequest;
import tercet.v1.LedgerOuterClass.GetBalancesRequest;
import tercet.v1.LedgerOuterClass.GetBalancesResponse;
import tercet.v1.LedgerOuterClass.GetDayRequest;
import tercet.v1.LedgerOuterClass.GetDayResponse;
import tercet.v1.LedgerOuterClass.GetEntryRequest;
import tercet.v1.LedgerOuterClass.GetJournalRequest;
import tercet.v1.LedgerOuterClass.GetPositionsRequest;
import tercet.v1.LedgerOuterClass.GetPositionsResponse;
import tercet.v1.LedgerOuterClass.GetRangeRequest;
import tercet.v1.LedgerOuterClass.GetRangeResponse;
import tercet.v1.LedgerOuterClass.GetSessionRequest;
import tercet.v1.LedgerOuterClass.GetStatementRequest;
import tercet.v1.LedgerOuterClass.GetStatementResponse;
import tercet.v1.LedgerOuterClass.ListAccountsRequest;
import tercet.v1.LedgerOuterClass.ListAccountsResponse;
import tercet.v1.LedgerOuterClass.ListHoldsRequest;
import tercet.v1.LedgerOuterClass.ListHoldsResponse;
import tercet.v1.LedgerOuterClass.ListJournalsRequest;
import tercet.v1.LedgerOuterClass.ListJournalsResponse;
import tercet.v1.LedgerOuterClass.ListSessionsRequest;
import tercet.v1.LedgerOuterClass.ListSessionsResponse;
import tercet.v1.LedgerOuterClass.PlanSettlementRequest;
import tercet.v1.LedgerOuterClass.ReadRequest;
import tercet.v1.LedgerOuterClass.SettlementPlan;
import tercet.v1.LedgerOuterClass.StreamBalancesRequest;
import tercet.v1.LedgerOuterClass.UnsettledSession;
import tercet.v1.Types.Account;
import tercet.v1.Types.Currency;
import tercet.v1.Types.DurabilityClass;
import tercet.v1.Types.Entry;
import tercet.v1.Types.Head;
import tercet.v1.Types.Journal;
import tercet.v1.Types.Receipt;
import tercet.v1.Types.Session;
import tercet.v1.Types.StoredEntry;

/**
 * A handle to a cluster. Threads may share it. Small appends that are made at the same time travel together.
 *
 * <p>A call returns its answer, or throws {@link Refused}, {@link Unreachable} or {@link OutcomeUnknown}, within the deadline. A future
 * fails with the same exceptions. Cancelling one stops further attempts, and leaves the outcome of a write unknown. A cluster below
 * level 5 is refused as LEVEL_REFUSED, before any request is sent to it.
 */
public final class TercetClient implements AutoCloseable {
  private final Caller caller;
  private final Combiner combiner;

  private TercetClient(Caller caller) {
    this.caller = caller;
    this.combiner = new Combiner(caller, Combiner.LONGEST_WAIT);
  }

  /** The client dials these nodes, each {@code host:port}, and no others. */
  public static Builder builder(String... endpoints) {
    return builder(Arrays.asList(endpoints));
  }

  public static Builder builder(List<String> endpoints) {
    return new Builder(endpoints);
  }

  /** The settings of a client. */
  public static final class Builder {
    private final List<String> endpoints;
    private Supplier<Certificates> certificates;
    private Executor executor;
    private long maxPendingBytes = Runtime.getRuntime().maxMemory() / 4;
    private Channels channels;
    private Duration deadline = Duration.ofSeconds(30);
    private Duration attemptTimeout = Duration.ofSeconds(6);
    private Duration connectTimeout = Duration.ofSeconds(1);

    private Builder(List<String> endpoints) {
      this.endpoints = new ArrayList<>(endpoints);
    }

    /** A directory with cert.pem, key.pem and node-ca.pem, which may be renewed while the client runs. Without one there is no TLS. */
    public Builder certificates(Path directory) {
      certificates = Certificates.in(directory.toAbsolutePath());
      return this;
    }

    /** TLS with a PKCS #12 file that holds one key, and the nodes' authorities in PEM. Both may be renewed while the client runs. */
    public Builder pkcs12(Path file, char[] password, Path nodeCa) {
      certificates = Certificates.pkcs12(file.toAbsolutePath(), password.clone(), nodeCa.toAbsolutePath());
      return this;
    }

    /**
     * TLS with the one key of {@code keys}, and the trusted certificates of {@code trusted}, which may be the same store. Both are read now.
     *
     * @throws IllegalArgumentException a store cannot be used; the message says why
     */
    public Builder keyStore(KeyStore keys, char[] password, KeyStore trusted) {
      Certificates read = Certificates.of(keys, password, trusted);
      certificates = () -> read;
      return this;
    }

    /** Where the callbacks of futures run. The client's own threads run those that it rejects, or has not begun by the call's deadline. */
    public Builder executor(Executor own) {
      executor = Objects.requireNonNull(own);
      return this;
    }

    /** About how much memory unfinished calls may hold. A further one ends at once as {@link Unreachable}. The default is a quarter of the heap. */
    public Builder maxPendingBytes(long limit) {
      if (limit <= 0) {
        throw new IllegalArgumentException("maxPendingBytes is positive: " + limit);
      }
      maxPendingBytes = limit;
      return this;
    }

    /** Who makes the channels. By default grpc-netty does. */
    public Builder channels(Channels own) {
      channels = Objects.requireNonNull(own);
      return this;
    }

    /** How long a call is repeated. The default is 30 s. */
    public Builder deadline(Duration limit) {
      deadline = checked(limit);
      return this;
    }

    /** How long one attempt may take; a large request gets more. The default is 6 s. */
    public Builder attemptTimeout(Duration limit) {
      attemptTimeout = checked(limit);
      return this;
    }

    /** How long a node may take to show that it can be reached. The default is 1 s. */
    public Builder connectTimeout(Duration limit) {
      connectTimeout = checked(limit);
      return this;
    }

    private static Duration checked(Duration limit) {
      if (limit.isNegative() || limit.isZero() || limit.toDays() > 365) {
        throw new IllegalArgumentException("a time limit is positive, and a year at most: " + limit);
      }
      return limit;
    }

    /**
     * Opens no connection yet.
     *
     * @throws IllegalArgumentException an endpoint or a file cannot be used; the message names it
     */
    public TercetClient build() {
      Router router = new Router(endpoints, certificates, channels != null ? channels : NettyChannels::open);
      return new TercetClient(new Caller(router, deadline, attemptTimeout, connectTimeout, executor, maxPendingBytes));
    }
  }

  /** Closes the connections. A write that is under way ends as unknown, and any other call with an {@link IllegalStateException}. */
  @Override
  public void close() {
    caller.router.close();
  }

  /** Makes a journal with the default rules, and with the digits that ISO 4217 gives these currencies. */
  public Journal createJournal(String name, String businessDate, String... currencies) throws TercetException {
    CreateJournalRequest.Builder request = CreateJournalRequest.newBuilder().setName(name).setBusinessDate(businessDate);
    for (String code : currencies) {
      request.addCurrencies(Currency.newBuilder().setCode(code));
    }
    return createJournal(request.build());
  }

  /** Appends all entries or none, and returns a receipt for each. Sending them again is safe. */
  public List<Receipt> append(String journal, Entry... entries) throws TercetException {
    return append(AppendRequest.newBuilder().setJournal(journal).addAllEntries(Arrays.asList(entries)).build()).getReceiptsList();
  }

  /** As {@link #append(String, Entry...)}, with limits judged on the net of these payments for each account and currency. */
  public AppendResponse appendNet(String journal, Entry... payments) throws TercetException {
    return append(AppendRequest.newBuilder().setJournal(journal).addAllEntries(Arrays.asList(payments)).setNetLimits(true).build());
  }

  /**
   * As {@link #append(String, Entry...)}, if all these {@link Conditions} hold. Otherwise the call is refused as CONDITION_FAILED, and uses up
   * no key.
   */
  public List<Receipt> appendIf(String journal, List<Condition> conditions, Entry... entries) throws TercetException {
    return Caller.await(appendIfAsync(journal, conditions, entries), true).getReceiptsList();
  }

  /** As {@link #appendIf}, without blocking. */
  public CompletableFuture<AppendResponse> appendIfAsync(String journal, List<Condition> conditions, Entry... entries) {
    AppendRequest.Builder request = AppendRequest.newBuilder().setJournal(journal).addAllEntries(Arrays.asList(entries)).addAllConditions(conditions);
    if (request.getConditionsCount() > 0) {
      request.setOnRefusal(AppendRequest.OnRefusal.REFUSE_ALL_CONDITIONAL);
    }
    return appendAsync(request.build());
  }

  /**
   * Gets a final answer for a request whose outcome is unknown: its receipts, or nothing if it has booked nothing and never will. Pass the
   * request exactly as it was sent. An all-or-nothing request that is not booked yet is given up. One that records refusals is carried out, and
   * each receipt is final for its entry. This makes up to three calls.
   *
   * @param ownKey one of the request's keys that no other request uses; a NOTE takes it if the request is given up
   * @throws OutcomeUnknown nothing is settled, and the call can be repeated
   */
  public Optional<AppendResponse> settleOutcome(AppendRequest request, String ownKey) throws OutcomeUnknown {
    return UnknownOutcomes.settle(this::append, request, ownKey);
  }

  /** As {@link #settleOutcome(AppendRequest, String)}, for a request that has only one key, or records refusals. */
  public Optional<AppendResponse> settleOutcome(AppendRequest request) throws OutcomeUnknown {
    return settleOutcome(request, null);
  }

  /** The entries behind a cursor, up to the present head. */
  public EntryReader read(String journal, Cursor after) {
    return new EntryReader(caller, journal, Objects.requireNonNull(after), ReadRequest.newBuilder().setJournal(journal).build(), false);
  }

  /** The entries behind a cursor that every site holds now. */
  public EntryReader safeRead(String journal, Cursor after) {
    ReadRequest request = ReadRequest.newBuilder().setJournal(journal).setDurabilityClass(DurabilityClass.GEO).build();
    return new EntryReader(caller, journal, Objects.requireNonNull(after), request, true);
  }

  /** The entries of a range. With class GEO, it is a {@link #safeRead}. */
  public EntryReader read(ReadRequest request) {
    if (request.getFromSeq() == 0 && !request.getAfterChainHash().isEmpty()) {
      throw new IllegalArgumentException("after_chain_hash needs from_seq");
    }
    Cursor after = new Cursor(request.getFromSeq() == 0 ? 0 : request.getFromSeq() - 1, request.getAfterChainHash());
    return new EntryReader(caller, request.getJournal(), after, request, request.getDurabilityClass() == DurabilityClass.GEO);
  }

  /** The entries that were recorded at {@code since} or later, and before {@code until}. Null is no bound. */
  public RangeReader readByTime(String journal, Instant since, Instant until) throws TercetException {
    return new RangeReader(this, journal, since, until, false);
  }

  /** As {@link #readByTime}, from the last entry backwards. */
  public RangeReader readNewestFirst(String journal, Instant since, Instant until) throws TercetException {
    return new RangeReader(this, journal, since, until, true);
  }

  /** The seqs of the entries that were recorded in a span of time. */
  public GetRangeResponse getRange(GetRangeRequest request) throws TercetException {
    return Caller.await(getRangeAsync(request), false);
  }

  /** As {@link #getRange(GetRangeRequest)}, without blocking. */
  public CompletableFuture<GetRangeResponse> getRangeAsync(GetRangeRequest request) {
    return caller.read(new Request<>("GetRange", request.getJournal(), request, GetRangeResponse.parser()));
  }

  /** The entries behind a cursor, and all later ones until the reader is closed. */
  public EntryReader tail(String journal, Cursor after) {
    return new EntryReader(caller, Objects.requireNonNull(journal), Objects.requireNonNull(after), null, false);
  }

  /** The entries that are appended after this call. */
  public EntryReader tail(String journal) throws TercetException {
    Head head = getJournal(GetJournalRequest.newBuilder().setName(journal).build()).getHead();
    return tail(journal, new Cursor(head.getSeq(), head.getChainHash()));
  }

  /**
   * As {@link #tail(String, Cursor)}, but an entry comes only when every site holds it, so that a takeover by an intact site keeps it. The
   * reader waits while a site is away.
   */
  public EntryReader safeTail(String journal, Cursor after) {
    return new EntryReader(caller, Objects.requireNonNull(journal), Objects.requireNonNull(after), null, true);
  }

  /** A safe tail behind the {@link #safeHead}. */
  public EntryReader safeTail(String journal) throws TercetException {
    return safeTail(journal, new Cursor(safeHead(journal), ByteString.EMPTY));
  }

  /** The newest seq that the asked node knows to be in every site, or 0. Another node may know less. */
  public long safeHead(String journal) throws TercetException {
    Objects.requireNonNull(journal);
    return Caller.await(caller.readBlocking(journal, System.nanoTime(), (node, left) -> EntryReader.safeHead(caller, node, journal, left)), false);
  }

  /** Makes a journal, or returns the one that exists with these settings. */
  public Journal createJournal(CreateJournalRequest request) throws TercetException {
    return Caller.await(createJournalAsync(request), true);
  }

  /** As {@link #createJournal(CreateJournalRequest)}, without blocking. */
  public CompletableFuture<Journal> createJournalAsync(CreateJournalRequest request) {
    return caller.write(new Request<>("CreateJournal", request.getName(), request, Journal.parser())
        .expecting(journal -> journal.getName().equals(request.getName())));
  }

  /** A journal and its head. */
  public Journal getJournal(GetJournalRequest request) throws TercetException {
    return Caller.await(getJournalAsync(request), false);
  }

  /** As {@link #getJournal(GetJournalRequest)}, without blocking. */
  public CompletableFuture<Journal> getJournalAsync(GetJournalRequest request) {
    return caller.read(new Request<>("GetJournal", request.getName(), request, Journal.parser())
        .expecting(journal -> journal.getName().equals(request.getName())));
  }

  /** One page of journals. */
  public ListJournalsResponse listJournals(ListJournalsRequest request) throws TercetException {
    return Caller.await(listJournalsAsync(request), false);
  }

  /** As {@link #listJournals(ListJournalsRequest)}, without blocking. */
  public CompletableFuture<ListJournalsResponse> listJournalsAsync(ListJournalsRequest request) {
    return caller.read(new Request<>("ListJournals", "", request, ListJournalsResponse.parser())
        .expecting(answer -> !request.hasGroup() || answer.getJournalsList().stream().allMatch(one -> one.getGroup() == request.getGroup())));
  }

  /** Appends all entries or none, and returns a receipt for each. Sending them again is safe. Conditions need REFUSE_ALL_CONDITIONAL. */
  public AppendResponse append(AppendRequest request) throws TercetException {
    return Caller.await(appendAsync(request), true);
  }

  /** As {@link #append(AppendRequest)}, without blocking. */
  public CompletableFuture<AppendResponse> appendAsync(AppendRequest request) {
    return combiner.append(request);
  }

  /** An entry by seq or key. ENTRY_NOT_FOUND does not settle an unknown outcome. */
  public StoredEntry getEntry(GetEntryRequest request) throws TercetException {
    return Caller.await(getEntryAsync(request), false);
  }

  /** As {@link #getEntry(GetEntryRequest)}, without blocking. */
  public CompletableFuture<StoredEntry> getEntryAsync(GetEntryRequest request) {
    return caller.read(new Request<>("GetEntry", request.getJournal(), request, StoredEntry.parser()).expecting(entry -> Answers.fits(request, entry)));
  }

  /** One page of balances. */
  public GetBalancesResponse getBalances(GetBalancesRequest request) throws TercetException {
    return Caller.await(getBalancesAsync(request), false);
  }

  /** As {@link #getBalances(GetBalancesRequest)}, without blocking. */
  public CompletableFuture<GetBalancesResponse> getBalancesAsync(GetBalancesRequest request) {
    return caller.read(new Request<>("GetBalances", request.getJournal(), request, GetBalancesResponse.parser())
        .expecting(answer -> answer.getBalancesList().stream().allMatch(one -> Answers.names(request.getAccount(), one.getAccount()))));
  }

  /** A declared account, with its limits and balances. */
  public Account getAccount(GetAccountRequest request) throws TercetException {
    return Caller.await(getAccountAsync(request), false);
  }

  /** As {@link #getAccount(GetAccountRequest)}, without blocking. */
  public CompletableFuture<Account> getAccountAsync(GetAccountRequest request) {
    return caller.read(new Request<>("GetAccount", request.getJournal(), request, Account.parser())
        .expecting(account -> account.getRule().getAccount().equals(request.getAccount())));
  }

  /** One page of declared accounts. */
  public ListAccountsResponse listAccounts(ListAccountsRequest request) throws TercetException {
    return Caller.await(listAccountsAsync(request), false);
  }

  /** As {@link #listAccounts(ListAccountsRequest)}, without blocking. */
  public CompletableFuture<ListAccountsResponse> listAccountsAsync(ListAccountsRequest request) {
    return caller.read(new Request<>("ListAccounts", request.getJournal(), request, ListAccountsResponse.parser())
        .expecting(answer -> answer.getAccountsList().stream().allMatch(one -> Answers.names(request.getParticipant(), one.getRule().getParticipant()))));
  }

  /** One page of open holds. */
  public ListHoldsResponse listHolds(ListHoldsRequest request) throws TercetException {
    return Caller.await(listHoldsAsync(request), false);
  }

  /** As {@link #listHolds(ListHoldsRequest)}, without blocking. */
  public CompletableFuture<ListHoldsResponse> listHoldsAsync(ListHoldsRequest request) {
    return caller.read(new Request<>("ListHolds", request.getJournal(), request, ListHoldsResponse.parser()).expecting(answer -> Answers.fits(request, answer)));
  }

  /** A session, and how far it is settled. */
  public Session getSession(GetSessionRequest request) throws TercetException {
    return Caller.await(getSessionAsync(request), false);
  }

  /** As {@link #getSession(GetSessionRequest)}, without blocking. */
  public CompletableFuture<Session> getSessionAsync(GetSessionRequest request) {
    return caller.read(new Request<>("GetSession", request.getJournal(), request, Session.parser())
        .expecting(session -> request.getNumber() == 0 || session.getNumber() == request.getNumber()));
  }

  /** One page of a session's net positions. */
  public GetPositionsResponse getPositions(GetPositionsRequest request) throws TercetException {
    return Caller.await(getPositionsAsync(request), false);
  }

  /** As {@link #getPositions(GetPositionsRequest)}, without blocking. */
  public CompletableFuture<GetPositionsResponse> getPositionsAsync(GetPositionsRequest request) {
    return caller.read(new Request<>("GetPositions", request.getJournal(), request, GetPositionsResponse.parser())
        .expecting(answer -> request.getSession() == 0 || answer.getSession().getNumber() == request.getSession()));
  }

  /** One page of the closed sessions that are not settled. It may be empty although more follow. */
  public ListSessionsResponse listSessions(ListSessionsRequest request) throws TercetException {
    return Caller.await(listSessionsAsync(request), false);
  }

  /** As {@link #listSessions(ListSessionsRequest)}, without blocking. */
  public CompletableFuture<ListSessionsResponse> listSessionsAsync(ListSessionsRequest request) {
    return caller.read(new Request<>("ListSessions", request.getJournal(), request, ListSessionsResponse.parser()));
  }

  /** All closed sessions that are not settled, oldest first. */
  public List<UnsettledSession> unsettledSessions(String journal) throws TercetException {
    return Caller.await(unsettledSessionsAsync(journal), false);
  }

  /** As {@link #unsettledSessions(String)}, without blocking. */
  public CompletableFuture<List<UnsettledSession>> unsettledSessionsAsync(String journal) {
    ListSessionsRequest first = ListSessionsRequest.newBuilder().setJournal(journal).build();
    return caller.readBy(journal, new Pages<>(caller,
        token -> new Request<>("ListSessions", journal, first.toBuilder().setPageToken(token).build(), ListSessionsResponse.parser()),
        ListSessionsResponse::getSessionsList, ListSessionsResponse::getNextPageToken));
  }

  /**
   * The nets, the entries and the risks of a session's settlement in one currency. It changes nothing. Give the plan's {@code prepare} and
   * {@code finalise} to {@link #append(AppendRequest)} as they are.
   */
  public SettlementPlan planSettlement(PlanSettlementRequest request) throws TercetException {
    return Caller.await(planSettlementAsync(request), false);
  }

  /** As {@link #planSettlement(PlanSettlementRequest)}, without blocking. */
  public CompletableFuture<SettlementPlan> planSettlementAsync(PlanSettlementRequest request) {
    return caller.read(new Request<>("PlanSettlement", request.getJournal(), request, SettlementPlan.parser()).expecting(plan -> Answers.fits(request, plan)));
  }

  /** A frozen business date, with its hash. */
  public GetDayResponse getDay(GetDayRequest request) throws TercetException {
    return Caller.await(getDayAsync(request), false);
  }

  /** As {@link #getDay(GetDayRequest)}, without blocking. */
  public CompletableFuture<GetDayResponse> getDayAsync(GetDayRequest request) {
    return caller.read(new Request<>("GetDay", request.getJournal(), request, GetDayResponse.parser())
        .expecting(answer -> Answers.names(request.getDate(), answer.getDay().getDate())
            && (request.getProveSeq() == 0 || answer.getProof().getSeq() == request.getProveSeq())));
  }

  /** All balances, as of one seq. */
  public GetBalancesResponse streamBalances(StreamBalancesRequest request) throws TercetException {
    return Caller.await(streamBalancesAsync(request), false);
  }

  /** As {@link #streamBalances(StreamBalancesRequest)}, without blocking. */
  public CompletableFuture<GetBalancesResponse> streamBalancesAsync(StreamBalancesRequest request) {
    return caller.collect(new Request<>("StreamBalances", request.getJournal(), request, GetBalancesResponse.parser()));
  }

  /** An account's whole statement, or with {@code page_size} one page of it. */
  public GetStatementResponse getStatement(GetStatementRequest request) throws TercetException {
    return Caller.await(getStatementAsync(request), false);
  }

  /** As {@link #getStatement(GetStatementRequest)}, without blocking. */
  public CompletableFuture<GetStatementResponse> getStatementAsync(GetStatementRequest request) {
    return caller.collect(new Request<>("GetStatement", request.getJournal(), request, GetStatementResponse.parser())
        .expecting(part -> Answers.fits(request, part)));
  }

  /** All entries with one of some references. With {@code follow_holds}, each hold comes with its fate, its POSTs and its VOID. */
  public FindEntriesResponse findEntries(FindEntriesRequest request) throws TercetException {
    return Caller.await(findEntriesAsync(request), false);
  }

  /** As {@link #findEntries(FindEntriesRequest)}, without blocking. */
  public CompletableFuture<FindEntriesResponse> findEntriesAsync(FindEntriesRequest request) {
    // A POST may come in another message than its hold.
    return caller.collect(new Request<>("FindEntries", request.getJournal(), request, FindEntriesResponse.parser()), Answers.foundBy(request));
  }
}
