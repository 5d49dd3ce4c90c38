package tercet.client;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.Signature;
import java.security.UnrecoverableKeyException;
import java.security.cert.Certificate;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.security.spec.PKCS8EncodedKeySpec;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.Collections;
import java.util.List;
import java.util.function.Supplier;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** A client's key and chain, and the nodes' authorities. They fit together, and were valid when they were read. */
public final class Certificates {
  private static final Pattern PKCS8 = Pattern.compile("-----BEGIN PRIVATE KEY-----([^-]*)-----END PRIVATE KEY-----");

  /** Where the chain is from. */
  private final Object origin;
  private final X509Certificate[] chain;
  private final PrivateKey key;
  private final X509Certificate[] nodeAuthorities;

  /** Throws an IllegalArgumentException that begins with the path of a file that cannot be used. */
  Certificates(Path directory) {
    origin = directory.resolve("cert.pem");
    chain = certificatesIn(directory.resolve("cert.pem"));
    requireValid();
    key = keyIn(directory.resolve("key.pem"), chain[0]);
    nodeAuthorities = certificatesIn(directory.resolve("node-ca.pem"));
  }

  private Certificates(Object origin, KeyStore store, char[] password, X509Certificate[] nodeAuthorities) {
    this.origin = origin;
    this.nodeAuthorities = nodeAuthorities;
    try {
      List<String> aliases = aliasesOf(store, KeyStore.PrivateKeyEntry.class);
      if (aliases.size() != 1) {
        throw unusable(origin, "it must hold one private key with its certificate, and holds " + aliases.size() + " " + aliases, null);
      }
      Certificate[] stored = store.getCertificateChain(aliases.get(0));
      chain = Arrays.copyOf(stored, stored.length, X509Certificate[].class);
      key = (PrivateKey) store.getKey(aliases.get(0), password);
      requireKeyOf(chain[0], key);
    } catch (UnrecoverableKeyException error) {
      throw unusable(origin, "the password of its key is wrong", error);
    } catch (GeneralSecurityException error) {
      throw unusable(origin, "its key cannot be used: " + error.getMessage(), error);
    }
    requireValid();
  }

  static Certificates of(KeyStore keys, char[] password, KeyStore trusted) {
    List<X509Certificate> authorities = new ArrayList<>();
    try {
      for (String alias : aliasesOf(trusted, KeyStore.TrustedCertificateEntry.class)) {
        authorities.add((X509Certificate) trusted.getCertificate(alias));
      }
    } catch (GeneralSecurityException error) {
      throw unusable("the trust store", "it cannot be read: " + error.getMessage(), error);
    }
    if (authorities.isEmpty()) {
      throw unusable("the trust store", "it holds no trusted certificate: `keytool -importcert` adds node-ca.pem", null);
    }
    return new Certificates("the key store", keys, password, authorities.toArray(new X509Certificate[0]));
  }

  /** Reads the files whenever it is asked. It decodes only changed ones, because the check of a key takes milliseconds. */
  static Supplier<Certificates> in(Path directory) {
    return new Supplier<Certificates>() {
      private byte[][] lastBytes;
      private Certificates last;

      @Override
      public synchronized Certificates get() {
        byte[][] bytes = {read(directory.resolve("cert.pem")), read(directory.resolve("key.pem")), read(directory.resolve("node-ca.pem"))};
        if (!Arrays.deepEquals(bytes, lastBytes)) {
          last = new Certificates(directory);
          lastBytes = bytes;
        }
        last.requireValid();
        return last;
      }
    };
  }

  /** Reads the files whenever it is asked. It decrypts only a changed one, because that is slow by design. */
  static Supplier<Certificates> pkcs12(Path file, char[] password, Path nodeCa) {
    return new Supplier<Certificates>() {
      private byte[] lastBytes;
      private Certificates last;

      @Override
      public synchronized Certificates get() {
        byte[] bytes = read(file);
        X509Certificate[] authorities = certificatesIn(nodeCa);
        if (!Arrays.equals(bytes, lastBytes) || !Arrays.equals(authorities, last.nodeAuthorities)) {
          last = new Certificates(file, storeIn(file, bytes, password), password, authorities);
          lastBytes = bytes;
        }
        return last;
      }
    };
  }

  private static KeyStore storeIn(Path file, byte[] bytes, char[] password) {
    try {
      KeyStore store = KeyStore.getInstance("PKCS12");
      store.load(new ByteArrayInputStream(bytes), password);
      return store;
    } catch (IOException | GeneralSecurityException error) {
      throw unusable(file, error.getCause() instanceof UnrecoverableKeyException ? "the password is wrong" : "it is no PKCS #12 file that this Java reads", error);
    }
  }

  private static List<String> aliasesOf(KeyStore store, Class<? extends KeyStore.Entry> kind) throws GeneralSecurityException {
    List<String> aliases = new ArrayList<>();
    for (String alias : Collections.list(store.aliases())) {
      if (store.entryInstanceOf(alias, kind)) {
        aliases.add(alias);
      }
    }
    return aliases;
  }

  /** Why the client's certificate is not valid now. Null: it is. */
  String lapse() {
    Instant notBefore = chain[0].getNotBefore().toInstant();
    Instant notAfter = chain[0].getNotAfter().toInstant();
    if (Instant.now().isAfter(notAfter)) {
      return origin + ": it has expired at " + notAfter + ": replace it with a new one";
    }
    return Instant.now().isBefore(notBefore) ? origin + ": it is valid only from " + notBefore + ": check this machine's clock" : null;
  }

  private void requireValid() {
    String lapse = lapse();
    if (lapse != null) {
      throw new IllegalArgumentException(lapse);
    }
  }

  /** The client's certificate, followed by the intermediate ones. */
  public X509Certificate[] chain() {
    return chain.clone();
  }

  public PrivateKey key() {
    return key;
  }

  /** Whom the client trusts. */
  public X509Certificate[] nodeAuthorities() {
    return nodeAuthorities.clone();
  }

  boolean isSameAs(Certificates other) {
    return Arrays.equals(chain, other.chain) && Arrays.equals(nodeAuthorities, other.nodeAuthorities);
  }

  private static IllegalArgumentException unusable(Object file, String why, Exception cause) {
    return new IllegalArgumentException(file + ": " + why, cause);
  }

  private static byte[] read(Path file) {
    try {
      return Files.readAllBytes(file);
    } catch (IOException error) {
      throw unusable(file, "it cannot be read (" + error.getClass().getSimpleName() + ")", error);
    }
  }

  private static X509Certificate[] certificatesIn(Path file) {
    try {
      X509Certificate[] found =
          CertificateFactory.getInstance("X.509").generateCertificates(new ByteArrayInputStream(read(file))).toArray(new X509Certificate[0]);
      if (found.length == 0) {
        throw new CertificateException("it is empty");
      }
      return found;
    } catch (CertificateException error) {
      throw unusable(file, "it holds no certificate in PEM", error);
    }
  }

  private static PrivateKey keyIn(Path file, X509Certificate own) {
    Matcher pem = PKCS8.matcher(new String(read(file), StandardCharsets.ISO_8859_1));
    if (!pem.find()) {
      throw unusable(file, "it holds no private key in PKCS #8 without a password: `openssl pkcs8 -topk8 -nocrypt` converts one", null);
    }
    String algorithm = own.getPublicKey().getAlgorithm();
    try {
      PrivateKey key = KeyFactory.getInstance(algorithm).generatePrivate(new PKCS8EncodedKeySpec(Base64.getMimeDecoder().decode(pem.group(1))));
      requireKeyOf(own, key);
      return key;
    } catch (GeneralSecurityException | IllegalArgumentException error) {
      throw unusable(file, "it is not the private key of cert.pem", error);
    }
  }

  private static void requireKeyOf(X509Certificate own, PrivateKey key) throws GeneralSecurityException {
    String algorithm = own.getPublicKey().getAlgorithm();
    Signature signature = Signature.getInstance(algorithm.equals("EC") ? "SHA256withECDSA" : algorithm.equals("RSA") ? "SHA256withRSA" : algorithm);
    signature.initSign(key);
    byte[] signed = signature.sign();
    signature.initVerify(own.getPublicKey());
    if (!signature.verify(signed)) {
      throw new GeneralSecurityException("it does not belong to the certificate");
    }
  }
}
