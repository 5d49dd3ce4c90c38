package tercet.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.protobuf.ByteString;
import io.grpc.inprocess.InProcessChannelBuilder;
import java.math.BigDecimal;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.security.KeyStore;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/** What is rejected before anything is sent. */
class InputTest {
  @TempDir Path root;

  @Test
  void amountsAreExact() {
    assertEquals(125000, Amounts.minorUnits("1250.00", 2));
    assertEquals(10, Amounts.minorUnits("0.1000", 2));
    assertEquals(-1000, Amounts.minorUnits("-1", 3));
    assertEquals(0, Amounts.minorUnits("0.000", 0));
    assertEquals(Long.MAX_VALUE, Amounts.minorUnits("92233720368547758.07", 2));
    assertEquals("-12676506002282294014967032053.76", Amounts.decimal("-1267650600228229401496703205376", 2).toString());
    for (String text : Arrays.asList("1.005", "92233720368547758.08", "1e3", "1,000", "", " 1", "１")) {
      assertThrows(IllegalArgumentException.class, () -> Amounts.minorUnits(text, 2), text);
    }
    for (BigDecimal exact : Arrays.asList(new BigDecimal(0.1), new BigDecimal("1E999999999"), new BigDecimal("1E-999999999"))) {
      assertThrows(IllegalArgumentException.class, () -> Amounts.minorUnits(exact, 2));
    }
    assertThrows(IllegalArgumentException.class, () -> Entries.payment("k", "2026-01-05", "A", "B", 0, "CNY"));
  }

  @Test
  void endpointsAreChecked() {
    assertThrows(IllegalArgumentException.class, () -> TercetClient.builder().build());
    for (String endpoint : Arrays.asList("", "127.0.0.1", "127.0.0.1:0", "127.0.0.1:70000", "https://127.0.0.1:1", "unix:/x")) {
      assertThrows(IllegalArgumentException.class, () -> TercetClient.builder(endpoint).build(), endpoint);
    }
    assertEquals("::1", new Node("http://[::1]:2", false).host);
  }

  @Test
  void aCursorSurvivesAsText() {
    byte[] hash = new byte[32];
    Arrays.fill(hash, 1, 9, (byte) 0xa7);
    for (Cursor cursor : Arrays.asList(Cursor.START, new Cursor(7, ByteString.copyFrom(hash)))) {
      assertEquals(cursor, Cursor.parse(cursor.toString()));
    }
    assertThrows(IllegalArgumentException.class, () -> Cursor.parse("7:abc"));
  }

  private Path issue(String name, int days) throws Exception {
    Path folder = Files.createDirectories(root.resolve(name));
    String script = "openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem -subj /CN=x -out request.pem; "
        + "openssl x509 -req -in request.pem -signkey key.pem -days " + days + " -out cert.pem; cp cert.pem node-ca.pem";
    assertEquals(0, new ProcessBuilder("sh", "-ec", script).directory(folder.toFile()).start().waitFor(), "this test needs openssl");
    return folder;
  }

  private static void fails(Path folder, String file, String why) {
    String message = assertThrows(IllegalArgumentException.class, () -> TercetClient.builder("127.0.0.1:1").certificates(folder).build()).getMessage();
    assertTrue(message.startsWith(folder.resolve(file) + ": ") && message.contains(why), message);
  }

  @Test
  void anUnusableFileIsNamed() throws Exception {
    fails(issue("expired", -1), "cert.pem", "expired");
    Files.copy(issue("other", 1).resolve("key.pem"), issue("mixed", 1).resolve("key.pem"), StandardCopyOption.REPLACE_EXISTING);
    fails(root.resolve("mixed"), "key.pem", "not the private key");
    for (String file : Arrays.asList("cert.pem", "key.pem", "node-ca.pem")) {
      Path folder = issue(file, 1);
      Files.write(folder.resolve(file), "nothing".getBytes("UTF-8"));
      fails(folder, file, "it holds no");
      Files.delete(folder.resolve(file));
      fails(folder, file, "cannot be read");
    }
  }

  @Test
  void aPkcs12FileOrKeyStoreGivesTheSameKeyOrSaysWhyNot() throws Exception {
    Path folder = issue("store", 1);
    String script = "openssl pkcs12 -export -in cert.pem -inkey key.pem -out client.p12 -passout pass:secret -iter 1";
    assertEquals(0, new ProcessBuilder("sh", "-ec", script).directory(folder.toFile()).start().waitFor());
    Path file = folder.resolve("client.p12");
    Path nodeCa = folder.resolve("node-ca.pem");
    char[] password = "secret".toCharArray();
    Certificates pem = new Certificates(folder);
    assertTrue(pem.isSameAs(Certificates.pkcs12(file, password, nodeCa).get()));
    assertEquals(file + ": the password is wrong",
        assertThrows(IllegalArgumentException.class, Certificates.pkcs12(file, "other".toCharArray(), nodeCa)::get).getMessage());
    KeyStore store = KeyStore.getInstance("JKS");
    store.load(null, null);
    store.setKeyEntry("client", pem.key(), password, pem.chain());
    assertTrue(assertThrows(IllegalArgumentException.class, () -> Certificates.of(store, password, store)).getMessage().contains("no trusted"));
    store.setCertificateEntry("nodes", pem.nodeAuthorities()[0]);
    assertTrue(pem.isSameAs(Certificates.of(store, password, store)));
  }

  @Test
  void aRenewalCountsOnlyWhenItIsWhole() throws Exception {
    Path folder = issue("used", 1);
    Path renewed = issue("renewed", 2);
    List<Certificates> opened = new ArrayList<>();
    Router router = new Router(Arrays.asList("node:1"), Certificates.in(folder), (host, port, certificates) -> {
      opened.add(certificates);
      return InProcessChannelBuilder.forName(host).build();
    });
    for (String file : Arrays.asList("key.pem", "cert.pem")) {
      router.renew();
      assertEquals(1, opened.size());
      Files.move(renewed.resolve(file), folder.resolve(file), StandardCopyOption.ATOMIC_MOVE);
    }
    router.renew();
    router.close();
    assertEquals(2, opened.size());
  }
}
