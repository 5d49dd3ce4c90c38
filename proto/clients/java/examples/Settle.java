import java.nio.file.Paths;
import java.util.Arrays;
import tercet.client.*;
import tercet.v1.LedgerOuterClass.*;
import tercet.v1.Types.*;

/** Settles from a program, in the journal settle-java: Settle.java ENDPOINT,ENDPOINT... [CERTS]. Each run fills and settles one session. */
public class Settle {
  static final String JOURNAL = "settle-java";
  static final String DATE = "2026-01-05";
  /** The bank ICBK has two POSITION accounts. */
  static final String[] ACCOUNTS = {"ICBK-1", "ICBK-2", "BKCH"};

  public static void main(String[] args) throws TercetException {
    TercetClient.Builder builder = TercetClient.builder(args[0].split(","));
    if (args.length > 1) {
      builder.certificates(Paths.get(args[1]));
    }
    try (TercetClient client = builder.build()) {
      setUp(client);
      pay(client);
      for (UnsettledSession unsettled : client.unsettledSessions(JOURNAL)) {
        for (String currency : unsettled.getCurrenciesList()) {
          settle(client, unsettled.getSession().getNumber(), currency);
        }
      }
      for (String account : ACCOUNTS) {
        System.out.println("balance: " + account + " " + balance(client, account).getBalance());
      }
      System.out.println("unsettled: " + client.unsettledSessionsAsync(JOURNAL).join().size());
    }
  }

  static void setUp(TercetClient client) throws TercetException {
    client.createJournal(JOURNAL, DATE, "CNY");
    client.append(JOURNAL, Entry.newBuilder().setKey("declare-house").setKind(Entry.Kind.ACCOUNT).setBusinessDate(DATE)
        .setAccount(AccountRule.newBuilder().setAccount("house").setRole(AccountRule.Role.SETTLEMENT)).build());
    for (String account : ACCOUNTS) {
      client.append(JOURNAL, Entries.declarePosition("declare-" + account, DATE, account, account.split("-")[0], "CNY", -200_000));
    }
  }

  static Balance balance(TercetClient client, String account) throws TercetException {
    return client.getBalances(GetBalancesRequest.newBuilder().setJournal(JOURNAL).setAccount(account).build()).getBalances(0);
  }

  static void pay(TercetClient client) throws TercetException {
    int session = client.getSession(GetSessionRequest.newBuilder().setJournal(JOURNAL).build()).getNumber();
    client.append(JOURNAL, Entries.payment("out-" + session, DATE, "ICBK-1", "BKCH", 8_000, "CNY"));
    Entry back = Entries.payment("back-" + session, DATE, "BKCH", "ICBK-2", 5_000, "CNY");
    try {
      client.appendIf(JOURNAL, Arrays.asList(Conditions.balanceAtLeast("BKCH", 10_000, "CNY")), back);
    } catch (Refused refusal) {
      System.out.println("refused: " + refusal.reason() + " " + refusal.field());
    }
    // The failed condition has not used up the key.
    client.appendIf(JOURNAL, Arrays.asList(Conditions.accountUnchanged(balance(client, "BKCH"))), back);
    client.append(JOURNAL, Entries.closeSession("close-" + session, DATE, session));
  }

  /** Whether a bank has defaulted, so that money moves by the cover's instructions instead of the nets. */
  static boolean isCovered(SettlementPlan plan) {
    return plan.getRisksList().stream().anyMatch(risk -> risk.getKind() == SettlementRisk.Kind.COVERED);
  }

  static boolean isClear(SettlementPlan plan) {
    return !isCovered(plan) && plan.getRisksList().stream().noneMatch(SettlementRisk::getBlocks);
  }

  static void settle(TercetClient client, int session, String currency) throws TercetException {
    PlanSettlementRequest.Builder request = PlanSettlementRequest.newBuilder().setJournal(JOURNAL).setSession(session).setCurrency(currency);
    SettlementPlan plan = client.planSettlement(request.build());
    if (isClear(plan) && plan.hasPrepare()) {
      client.append(plan.getPrepare());
      // Only a new plan shows whether PREPARED is at the remote site, and what has happened meanwhile.
      plan = client.planSettlement(request.build());
    }
    plan.getRisksList().forEach(risk -> System.err.println("risk: " + risk.getMessage()));
    if (plan.getStage() != Settlement.Stage.PREPARED || !isClear(plan)) {
      throw new IllegalStateException("session " + session + " needs an operator's decision");
    }
    plan.getNetsList().forEach(net -> System.out.println("net: " + net.getAccount() + " " + net.getParticipant() + " " + net.getNet()));
    System.out.println("pay in: " + plan.getPayIn() + " pay out: " + plan.getPayOut());
    // Here the central bank moves the money, and gives the reference.
    plan = client.planSettlement(request.setReference("RTGS-" + session + "-" + currency).build());
    if (isCovered(plan)) {
      throw new IllegalStateException("session " + session + " was covered meanwhile, so an operator must finish it");
    }
    if (plan.hasFinalise()) {
      client.append(plan.getFinalise());
    }
  }
}
