package tercet.client;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.PrivateKey;
import java.security.Signature;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.security.spec.PKCS8EncodedKeySpec;
import java.time.Instant;
import java.util.Arrays;
import java.util.Base64;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/** The files that {@code tercet certs client} writes. They fit together, and were valid when they were read. */
public final class Certificates {
  private static final Pattern PKCS8 = Pattern.compile("-----BEGIN PRIVATE KEY-----([^-]*)-----END PRIVATE KEY-----");

  private final X509Certificate[] chain;
  private final PrivateKey key;
  private final X509Certificate[] nodeAuthorities;

  /** Throws an IllegalArgumentException that begins with the path of a file that cannot be used. */
  Certificates(Path directory) {
    Path certFile = directory.resolve("cert.pem");
    chain = certificatesIn(certFile);
    Instant notBefore = chain[0].getNotBefore().toInstant();
    Instant notAfter = chain[0].getNotAfter().toInstant();
    if (Instant.now().isAfter(notAfter)) {
      throw unusable(certFile, "it has expired at " + notAfter + ": make a new one with `tercet certs`", null);
    }
    if (Instant.now().isBefore(notBefore)) {
      throw unusable(certFile, "it is valid only from " + notBefore + ": check this machine's clock", null);
    }
    key = keyIn(directory.resolve("key.pem"), chain[0]);
    nodeAuthorities = certificatesIn(directory.resolve("node-ca.pem"));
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

  private static IllegalArgumentException unusable(Path file, String why, Exception cause) {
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
      Signature signature = Signature.getInstance(algorithm.equals("EC") ? "SHA256withECDSA" : algorithm.equals("RSA") ? "SHA256withRSA" : algorithm);
      signature.initSign(key);
      byte[] signed = signature.sign();
      signature.initVerify(own.getPublicKey());
      if (!signature.verify(signed)) {
        throw new GeneralSecurityException("its signature does not verify");
      }
      return key;
    } catch (GeneralSecurityException | IllegalArgumentException error) {
      throw unusable(file, "it is not the private key of cert.pem", error);
    }
  }
}
