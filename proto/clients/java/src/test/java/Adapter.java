import com.google.gson.Gson;
import com.google.gson.JsonArray;
import com.google.gson.JsonElement;
import com.google.gson.JsonObject;
import com.google.gson.JsonParser;
import com.google.protobuf.Message;
import com.google.protobuf.util.JsonFormat;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Paths;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import tercet.client.*;
import tercet.v1.LedgerOuterClass.*;
import tercet.v1.Types.Entry;
import tercet.v1.Types.StoredEntry;

/** The adapter through which `tercet-chaos clients` drives the Java client. chaos/CLIENTS.md describes its lines. */
public final class Adapter {
  private TercetClient client;
  private EntryReader reader;

  public static void main(String[] args) throws Exception {
    Adapter adapter = new Adapter();
    BufferedReader in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    PrintStream out = new PrintStream(System.out, true, "UTF-8");
    for (String line; (line = in.readLine()) != null; ) {
      JsonObject command = JsonParser.parseString(line).getAsJsonObject();
      out.println(replyOf(() -> adapter.carryOut(command)));
    }
  }

  private static JsonObject replyOf(Callable<JsonObject> step) throws Exception {
    try {
      return step.call();
    } catch (Refused refusal) {
      JsonObject reply = reply("refused", "metadata", new Gson().toJsonTree(refusal.metadata()));
      reply.addProperty("reason", refusal.reason().name());
      reply.addProperty("field", refusal.field());
      return reply;
    } catch (Unreachable | OutcomeUnknown | IllegalArgumentException error) {
      JsonObject reply = reply(error instanceof Unreachable ? "unreachable" : error instanceof OutcomeUnknown ? "unknown" : "invalid");
      reply.addProperty("message", error.getMessage());
      return reply;
    }
  }

  private static <T> T await(CompletableFuture<T> call) throws Exception {
    try {
      return call.get();
    } catch (ExecutionException failed) {
      throw (Exception) failed.getCause();
    }
  }

  private JsonObject carryOut(JsonObject command) throws Exception {
    switch (command.get("op").getAsString()) {
      case "connect":
        connect(command);
        return reply("ok", "response", JsonParser.parseString("{\"ops\":[\"read_by_time\"]}"));
      case "call":
        return reply("ok", "response", json(call(command)));
      case "appends":
        return reply("ok", "response", appends(command));
      case "open":
        open(command);
        return reply("ok");
      case "next":
        return next();
      case "read_by_time":
        return reply("ok", "response", json(readByTime(command)));
      case "load":
        return reply("ok", "response", load(command));
      default:
        throw new IllegalArgumentException("no such command: " + command.get("op"));
    }
  }

  private void connect(JsonObject command) {
    closeReader();
    if (client != null) {
      client.close();
    }
    List<String> endpoints = new ArrayList<>();
    command.getAsJsonArray("nodes").forEach(node -> endpoints.add(node.getAsJsonObject().get("endpoint").getAsString()));
    TercetClient.Builder builder =
        TercetClient.builder(endpoints)
            .deadline(Duration.ofMillis(command.get("deadline_ms").getAsLong()))
            .attemptTimeout(Duration.ofMillis(command.get("attempt_timeout_ms").getAsLong()));
    if (!command.get("certs").isJsonNull()) {
      builder.certificates(Paths.get(command.get("certs").getAsString()));
    }
    client = builder.build();
  }

  private Message call(JsonObject command) throws IOException, TercetException {
    switch (command.get("method").getAsString()) {
      case "CreateJournal":
        return client.createJournal(request(command, CreateJournalRequest.newBuilder()).build());
      case "GetJournal":
        return client.getJournal(request(command, GetJournalRequest.newBuilder()).build());
      case "Append":
        return client.append(request(command, AppendRequest.newBuilder()).build());
      case "GetEntry":
        return client.getEntry(request(command, GetEntryRequest.newBuilder()).build());
      case "GetRange":
        return client.getRange(request(command, GetRangeRequest.newBuilder()).build());
      case "GetBalances":
        return client.getBalances(request(command, GetBalancesRequest.newBuilder()).build());
      case "GetPositions":
        return client.getPositions(request(command, GetPositionsRequest.newBuilder()).build());
      case "GetStatement":
        return client.getStatement(request(command, GetStatementRequest.newBuilder()).build());
      case "FindEntries":
        return client.findEntries(request(command, FindEntriesRequest.newBuilder()).build());
      default:
        throw new IllegalArgumentException("no such method: " + command.get("method"));
    }
  }

  private JsonObject appends(JsonObject command) throws Exception {
    List<AppendRequest> requests = new ArrayList<>();
    for (JsonElement request : command.getAsJsonArray("requests")) {
      AppendRequest.Builder builder = AppendRequest.newBuilder();
      JsonFormat.parser().merge(request.toString(), builder);
      requests.add(builder.build());
    }
    List<CompletableFuture<AppendResponse>> calls = new ArrayList<>();
    long callbackMs = command.has("callback_ms") ? command.get("callback_ms").getAsLong() : 0;
    requests.forEach(request -> calls.add(client.appendAsync(request).whenComplete((response, error) -> block(callbackMs))));
    JsonArray replies = new JsonArray();
    for (CompletableFuture<AppendResponse> call : calls) {
      replies.add(replyOf(() -> reply("ok", "response", json(await(call)))));
    }
    JsonObject response = new JsonObject();
    response.add("replies", replies);
    return response;
  }

  private static void block(long millis) {
    try {
      Thread.sleep(millis);
    } catch (InterruptedException interrupted) {
      Thread.currentThread().interrupt();
    }
  }

  private void closeReader() {
    if (reader != null) {
      reader.close();
    }
  }

  private void open(JsonObject command) throws IOException {
    closeReader();
    if (command.get("method").getAsString().equals("Tail")) {
      TailRequest tail = request(command, TailRequest.newBuilder()).build();
      reader = client.tail(tail.getJournal(), new Cursor(tail.getFromSeq() - 1, tail.getAfterChainHash()));
    } else {
      reader = client.read(request(command, ReadRequest.newBuilder()).build());
    }
  }

  private JsonObject next() throws IOException, TercetException {
    StoredEntry entry = reader.next();
    if (entry == null) {
      return reply("end");
    }
    JsonObject cursor = new JsonObject();
    cursor.addProperty("seq", reader.cursor().seq());
    cursor.addProperty("chain_hash", reader.cursor().toString().split(":")[1]);
    JsonObject reply = reply("entry", "entry", json(entry));
    reply.add("cursor", cursor);
    return reply;
  }

  private ReadResponse readByTime(JsonObject command) throws IOException, TercetException {
    GetRangeRequest span = request(command, GetRangeRequest.newBuilder()).build();
    Instant since = span.hasSinceUs() ? Instant.EPOCH.plus(span.getSinceUs(), ChronoUnit.MICROS) : null;
    Instant until = span.hasUntilUs() ? Instant.EPOCH.plus(span.getUntilUs(), ChronoUnit.MICROS) : null;
    RangeReader entries = command.get("newest_first").getAsBoolean()
        ? client.readNewestFirst(span.getJournal(), since, until) : client.readByTime(span.getJournal(), since, until);
    ReadResponse.Builder read = ReadResponse.newBuilder();
    for (StoredEntry entry = entries.next(); entry != null; entry = entries.next()) {
      read.addEntries(entry);
    }
    return read.build();
  }

  private JsonObject load(JsonObject command) throws Exception {
    AppendRequest template = request(command, AppendRequest.newBuilder()).build();
    long end = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(command.get("duration_ms").getAsLong());
    List<CompletableFuture<Long>> callers = new ArrayList<>();
    for (int caller = 0; caller < command.get("callers").getAsInt(); caller++) {
      callers.add(new CompletableFuture<>());
      appendUntil(end, template, caller, 0, callers.get(caller));
    }
    long requests = 0;
    for (CompletableFuture<Long> caller : callers) {
      requests += await(caller);
    }
    JsonObject response = new JsonObject();
    response.addProperty("requests", requests);
    return response;
  }

  private void appendUntil(long end, AppendRequest template, int caller, long count, CompletableFuture<Long> done) {
    if (System.nanoTime() - end >= 0) {
      done.complete(count);
      return;
    }
    AppendRequest.Builder request = template.toBuilder().clearEntries();
    for (Entry entry : template.getEntriesList()) {
      request.addEntries(entry.toBuilder().setKey(entry.getKey() + "-" + caller + "-" + count));
    }
    client.appendAsync(request.build()).whenComplete((response, error) -> {
      if (error == null) {
        appendUntil(end, template, caller, count + 1, done);
      } else {
        done.completeExceptionally(error);
      }
    });
  }

  private static <B extends Message.Builder> B request(JsonObject command, B builder) throws IOException {
    JsonFormat.parser().merge(command.get("request").toString(), builder);
    return builder;
  }

  private static JsonElement json(Message message) throws IOException {
    return JsonParser.parseString(JsonFormat.printer().print(message));
  }

  private static JsonObject reply(String outcome) {
    JsonObject reply = new JsonObject();
    reply.addProperty("outcome", outcome);
    return reply;
  }

  private static JsonObject reply(String outcome, String name, JsonElement value) {
    JsonObject reply = reply(outcome);
    reply.add(name, value);
    return reply;
  }
}
