import java.nio.file.Paths;
import java.sql.*;
import tercet.client.*;
import tercet.v1.Types.StoredEntry;

/**
 * Copies a journal's keys into a database, each exactly once: Consumer.java JDBC_URL JOURNAL ENDPOINT,ENDPOINT... [CERTS].
 *
 * <p>The cursor is stored in the transaction that stores the entry. So the program may be killed at any moment, and started again. It ends at
 * the journal's head; with {@code tail} instead of {@code read} it would go on. After HistoryForked, follow proto/ERRORS.md.
 */
public class Consumer {
  public static void main(String[] args) throws SQLException, TercetException {
    TercetClient.Builder builder = TercetClient.builder(args[2].split(","));
    if (args.length > 3) {
      builder.certificates(Paths.get(args[3]));
    }
    try (Connection database = DriverManager.getConnection(args[0]); Statement sql = database.createStatement(); TercetClient client = builder.build()) {
      sql.execute("CREATE TABLE IF NOT EXISTS entries (seq BIGINT PRIMARY KEY, entry_key VARCHAR(64), read_cursor VARCHAR(84))");
      database.setAutoCommit(false);
      ResultSet last = sql.executeQuery("SELECT read_cursor FROM entries WHERE seq = (SELECT MAX(seq) FROM entries)");
      Cursor cursor = last.next() ? Cursor.parse(last.getString(1)) : Cursor.START;
      try (EntryReader reader = client.read(args[1], cursor); PreparedStatement insert = database.prepareStatement("INSERT INTO entries VALUES (?, ?, ?)")) {
        for (StoredEntry entry; (entry = reader.next()) != null; ) {
          insert.setLong(1, entry.getSeq());
          insert.setString(2, entry.getEntry().getKey());
          insert.setString(3, reader.cursor().toString());
          insert.executeUpdate();
          database.commit();
        }
        System.out.println("copied " + (reader.cursor().seq() - cursor.seq()) + " entries, up to " + reader.cursor().seq());
      }
    }
  }
}
