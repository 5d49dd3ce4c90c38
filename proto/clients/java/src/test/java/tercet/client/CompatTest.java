package tercet.client;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.File;
import java.nio.file.Path;
import java.nio.file.Paths;
import java.util.Collections;
import org.junit.jupiter.api.Test;

/** The public items of every release are still there (docs/compatibility.md). */
class CompatTest {
  /** Maven runs tests in the project's folder. */
  private static final Path FIXTURES = Paths.get("../../../node/tests/fixtures");

  @Test
  void publicItemsAreKept() throws Exception {
    File classes = new File(TercetClient.class.getProtectionDomain().getCodeSource().getLocation().toURI());
    assertEquals(Collections.emptyList(), PublicItems.lost(PublicItems.of(classes, "tercet.client"), FIXTURES, "java.txt"));
  }
}
